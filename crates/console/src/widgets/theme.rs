//! Maps each semantic `Tone` to a terminal style.
//!
//! States are conveyed by glyph and label first, and color only reinforces them. Good is teal, bad is
//! vermilion and warnings are amber, so nothing depends on distinguishing red from green. The monochrome
//! theme uses only text attributes and loses no information. Colors come from the 256-color palette, which
//! also works over old SSH connections.

use super::cell::Tone;
use ratatui::style::{Color, Modifier, Style};

/// The styles of one theme.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Palette {
    text: Style,
    strong: Style,
    muted: Style,
    faint: Style,
    accent: Style,
    good: Style,
    busy: Style,
    warn: Style,
    bad: Style,
    unknown: Style,
    call: Style,
    selected: Style,
    stale: Style,
    field: Style,
}

const fn indexed_fg(index: u8) -> Style {
    Style::new().fg(Color::Indexed(index))
}

impl Palette {
    /// Returns the palette for dark backgrounds.
    pub const fn dark() -> Self {
        Self {
            text: Style::new(),
            strong: Style::new().add_modifier(Modifier::BOLD),
            muted: indexed_fg(245),
            faint: indexed_fg(239),
            accent: indexed_fg(75),
            good: indexed_fg(79),
            busy: indexed_fg(117),
            warn: indexed_fg(221),
            bad: indexed_fg(209).add_modifier(Modifier::BOLD),
            unknown: indexed_fg(183),
            call: Style::new().fg(Color::Indexed(16)).bg(Color::Indexed(221)).add_modifier(Modifier::BOLD),
            selected: indexed_fg(255).bg(Color::Indexed(237)),
            stale: indexed_fg(245),
            field: indexed_fg(255).bg(Color::Indexed(237)),
        }
    }

    /// Returns the palette for light backgrounds.
    pub const fn light() -> Self {
        Self {
            text: Style::new(),
            strong: Style::new().add_modifier(Modifier::BOLD),
            muted: indexed_fg(242),
            faint: indexed_fg(250),
            accent: indexed_fg(25),
            good: indexed_fg(30),
            busy: indexed_fg(26),
            warn: indexed_fg(130),
            bad: indexed_fg(124).add_modifier(Modifier::BOLD),
            unknown: indexed_fg(90),
            call: Style::new().fg(Color::Indexed(16)).bg(Color::Indexed(215)).add_modifier(Modifier::BOLD),
            selected: indexed_fg(232).bg(Color::Indexed(253)),
            stale: indexed_fg(242),
            field: indexed_fg(232).bg(Color::Indexed(253)),
        }
    }

    /// Returns a palette that uses text attributes instead of colors.
    pub const fn mono() -> Self {
        let plain = Style::new();
        let dim = plain.add_modifier(Modifier::DIM);
        let bold = plain.add_modifier(Modifier::BOLD);
        Self {
            text: plain,
            strong: bold,
            muted: dim,
            faint: dim,
            accent: bold,
            good: plain,
            busy: plain,
            warn: bold,
            bad: bold.add_modifier(Modifier::UNDERLINED),
            unknown: plain.add_modifier(Modifier::ITALIC),
            call: bold.add_modifier(Modifier::REVERSED),
            selected: plain.add_modifier(Modifier::REVERSED),
            stale: dim,
            field: plain.add_modifier(Modifier::UNDERLINED),
        }
    }

    /// Returns the style for `tone`.
    pub const fn style(&self, tone: Tone) -> Style {
        match tone {
            Tone::Text => self.text,
            Tone::Strong => self.strong,
            Tone::Muted => self.muted,
            Tone::Faint => self.faint,
            Tone::Accent => self.accent,
            Tone::Good => self.good,
            Tone::Busy => self.busy,
            Tone::Warn => self.warn,
            Tone::Bad => self.bad,
            Tone::Unknown => self.unknown,
            Tone::Call => self.call,
        }
    }

    /// Returns the style that marks an irreversible action: white on red, or reverse video without colors.
    pub const fn danger(&self) -> Style {
        if self.bad.fg.is_some() {
            indexed_fg(231).bg(Color::Indexed(160)).add_modifier(Modifier::BOLD)
        } else {
            self.call
        }
    }

    /// Returns the style of the selected row.
    pub const fn selection(&self) -> Style {
        self.selected
    }

    /// Returns the style for content that is stale or covered by a dialog.
    pub const fn stale(&self) -> Style {
        self.stale
    }

    /// Returns the style of text input fields.
    pub const fn field(&self) -> Style {
        self.field
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TONES: [Tone; 11] = [
        Tone::Text,
        Tone::Strong,
        Tone::Muted,
        Tone::Faint,
        Tone::Accent,
        Tone::Good,
        Tone::Busy,
        Tone::Warn,
        Tone::Bad,
        Tone::Unknown,
        Tone::Call,
    ];

    #[test]
    fn mono_has_no_color() {
        let theme = Palette::mono();
        for style in TONES.map(|tone| theme.style(tone)).into_iter().chain([
            theme.selection(),
            theme.stale(),
            theme.field(),
        ]) {
            assert_eq!((style.fg, style.bg), (None, None));
        }
    }

    #[test]
    fn attention_style_is_unique() {
        for theme in [Palette::dark(), Palette::light(), Palette::mono()] {
            for tone in TONES.into_iter().filter(|tone| *tone != Tone::Call) {
                assert_ne!(theme.style(tone), theme.style(Tone::Call), "{tone:?}");
            }
            assert_ne!(theme.selection(), theme.style(Tone::Call));
        }
    }
}
