//! Status glyphs in Unicode and ASCII. A glyph is always accompanied by a text label.

/// A complete set of glyphs, each one column wide.
#[derive(Debug, PartialEq, Eq)]
pub struct Glyphs {
    /// Ready, healthy, done or live.
    pub good: &'static str,
    /// A completed phase, step or check.
    pub done: &'static str,
    pub cordoned: &'static str,
    pub draining: &'static str,
    pub rebooting: &'static str,
    pub bad: &'static str,
    pub unknown: &'static str,
    pub pending: &'static str,
    pub running: &'static str,
    /// Waits for a person: a step to confirm, or a blocked drain.
    pub waiting: &'static str,
    /// A drain that will be blocked.
    pub will_block: &'static str,
    /// Finished with a warning, or in need of attention.
    pub warn: &'static str,
    pub skipped: &'static str,
    pub stopped: &'static str,
    /// A response that is older than expected.
    pub delayed: &'static str,
    pub none: &'static str,
    pub selected: &'static str,
    pub marked: &'static str,
    pub ellipsis: &'static str,
    pub rule: &'static str,
    pub bar: &'static str,
    pub full: &'static str,
    /// The empty part of a gauge.
    pub empty: &'static str,
    pub spark: [&'static str; 8],
    /// The bars of a chart: other work, a drain, downtime and verification.
    pub bars: [&'static str; 4],
    pub up: &'static str,
    pub down: &'static str,
    pub dot: &'static str,
    /// The corners of a frame: top left, top right, bottom left and bottom right.
    pub corners: [&'static str; 4],
}

/// The glyphs for terminals that support UTF-8.
pub const UNICODE: Glyphs = Glyphs {
    good: "●",
    done: "✓",
    cordoned: "◐",
    draining: "◑",
    rebooting: "↻",
    bad: "✗",
    unknown: "?",
    pending: "·",
    running: "▶",
    waiting: "◆",
    will_block: "◇",
    warn: "▲",
    skipped: "○",
    stopped: "■",
    delayed: "◐",
    none: "–",
    selected: "▸",
    marked: "*",
    ellipsis: "…",
    rule: "─",
    bar: "│",
    full: "━",
    empty: "─",
    spark: ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"],
    bars: ["─", "▒", "█", "░"],
    up: "↑",
    down: "↓",
    dot: "·",
    corners: ["╭", "╮", "╰", "╯"],
};

/// The glyphs for ASCII-only terminals.
pub const ASCII: Glyphs = Glyphs {
    good: "o",
    done: "+",
    cordoned: "c",
    draining: "d",
    rebooting: "r",
    bad: "x",
    unknown: "?",
    pending: ".",
    running: ">",
    waiting: "!",
    will_block: ":",
    warn: "^",
    skipped: "-",
    stopped: "#",
    delayed: "~",
    none: "-",
    selected: ">",
    marked: "*",
    ellipsis: "~",
    rule: "-",
    bar: "|",
    full: "=",
    empty: ".",
    spark: ["_", ".", ":", "-", "=", "+", "*", "#"],
    bars: ["-", "=", "#", "+"],
    up: "^",
    down: "v",
    dot: "-",
    corners: ["+", "+", "+", "+"],
};

/// Returns the ASCII replacement for a symbol, or `?` if there is none.
pub fn to_ascii(symbol: &str) -> &'static str {
    match symbol {
        "–" | "—" | "−" | "─" => "-",
        "…" => "~",
        "→" | "▸" => ">",
        "←" => "<",
        "×" => "x",
        "·" => ".",
        "≥" | "≤" => "=",
        "“" | "”" | "„" => "\"",
        "’" | "‘" => "'",
        "µ" | "μ" => "u",
        _ => "?",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use unicode_width::UnicodeWidthStr;

    fn all_glyphs(glyphs: &Glyphs) -> Vec<&'static str> {
        let mut all = vec![
            glyphs.good,
            glyphs.done,
            glyphs.cordoned,
            glyphs.draining,
            glyphs.rebooting,
            glyphs.bad,
            glyphs.unknown,
            glyphs.pending,
            glyphs.running,
            glyphs.waiting,
            glyphs.will_block,
            glyphs.warn,
            glyphs.skipped,
            glyphs.stopped,
            glyphs.delayed,
            glyphs.none,
            glyphs.selected,
            glyphs.marked,
            glyphs.ellipsis,
            glyphs.rule,
            glyphs.bar,
            glyphs.full,
            glyphs.empty,
            glyphs.up,
            glyphs.down,
            glyphs.dot,
        ];

        all.extend(glyphs.corners);
        all.extend(glyphs.spark);
        all
    }

    #[test]
    fn every_glyph_is_one_column_wide() {
        for glyph in all_glyphs(&UNICODE).into_iter().chain(all_glyphs(&ASCII)) {
            assert_eq!(glyph.width(), 1, "{glyph}");
        }
        assert!(all_glyphs(&ASCII).iter().all(|glyph| glyph.is_ascii()));
    }

    #[test]
    fn node_state_glyphs_are_distinct() {
        for glyphs in [&UNICODE, &ASCII] {
            let states =
                [glyphs.good, glyphs.cordoned, glyphs.draining, glyphs.rebooting, glyphs.bad, glyphs.unknown];
            for (index, glyph) in states.iter().enumerate() {
                assert!(!states[index + 1..].contains(glyph), "{glyph}");
            }
        }
    }
}
