//! Maps each semantic `Tone` to a terminal style.
//!
//! States are conveyed by glyph and label first, and color only reinforces them. Good is teal, bad is vermilion and
//! warnings are amber, so nothing depends on distinguishing red from green. The monochrome theme uses only text
//! attributes and loses no information. Colors come from the 256-color palette, which also works over old SSH
//! connections.

pub use crate::console::cell::Tone;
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
    selected_away: Style,
    stale: Style,
    field: Style,
}

const fn ink(index: u8) -> Style {
    Style::new().fg(Color::Indexed(index))
}

impl Palette {
    /// Returns the palette for dark backgrounds.
    pub const fn dark() -> Self {
        Self {
            text: Style::new(),
            strong: Style::new().add_modifier(Modifier::BOLD),
            muted: ink(245),
            faint: ink(239),
            accent: ink(75),
            good: ink(79),
            busy: ink(117),
            warn: ink(221),
            bad: ink(209).add_modifier(Modifier::BOLD),
            unknown: ink(183),
            call: Style::new().fg(Color::Indexed(16)).bg(Color::Indexed(221)).add_modifier(Modifier::BOLD),
            selected: ink(255).bg(Color::Indexed(237)),
            selected_away: ink(255).bg(Color::Indexed(235)),
            stale: ink(245),
            field: ink(255).bg(Color::Indexed(237)),
        }
    }

    /// Returns the palette for light backgrounds.
    pub const fn light() -> Self {
        Self {
            text: Style::new(),
            strong: Style::new().add_modifier(Modifier::BOLD),
            muted: ink(242),
            faint: ink(250),
            accent: ink(25),
            good: ink(30),
            busy: ink(26),
            warn: ink(130),
            bad: ink(124).add_modifier(Modifier::BOLD),
            unknown: ink(90),
            call: Style::new().fg(Color::Indexed(16)).bg(Color::Indexed(215)).add_modifier(Modifier::BOLD),
            selected: ink(232).bg(Color::Indexed(253)),
            selected_away: ink(232).bg(Color::Indexed(255)),
            stale: ink(242),
            field: ink(232).bg(Color::Indexed(253)),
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
            selected_away: plain.add_modifier(Modifier::UNDERLINED),
            stale: dim,
            field: plain.add_modifier(Modifier::UNDERLINED),
        }
    }

    /// Returns the style for `tone`.
    pub const fn of(&self, tone: Tone) -> Style {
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

    /// Returns the style of the selected row in a focused or unfocused pane.
    pub const fn selection(&self, focused: bool) -> Style {
        if focused { self.selected } else { self.selected_away }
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
    fn mono_has_no_colour() {
        let theme = Palette::mono();
        for style in TONES.map(|tone| theme.of(tone)).into_iter().chain([
            theme.selection(true),
            theme.selection(false),
            theme.stale(),
            theme.field(),
        ]) {
            assert_eq!((style.fg, style.bg), (None, None));
        }
    }

    #[test]
    fn what_waits_for_the_person_has_a_style_of_its_own() {
        for theme in [Palette::dark(), Palette::light(), Palette::mono()] {
            for tone in TONES.into_iter().filter(|tone| *tone != Tone::Call) {
                assert_ne!(theme.of(tone), theme.of(Tone::Call), "{tone:?}");
            }
            assert_ne!(theme.selection(true), theme.of(Tone::Call));
        }
    }
}
