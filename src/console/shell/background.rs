//! Parses the terminal's reply to the background color query, which arrives as ordinary key events.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

const MOST: usize = 64;

/// Separates the reply to the background color query from real key presses.
#[derive(Debug, Default)]
pub(super) struct Background {
    is_asked: bool,
    /// The part of the reply received so far, or `None` if it has not started.
    answer: Option<String>,
}

/// The meaning of one key event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BackgroundReply {
    /// The event is a real key press.
    Key,
    /// The event was part of the reply and must be ignored.
    Part,
    /// The reply is complete. Holds `true` if the background is light.
    Light(bool),
}

impl Background {
    /// Creates a detector. Unless `is_awaiting_reply` is set, it treats every event as a key press.
    pub(super) fn new(is_asked: bool) -> Self {
        Self { is_asked, answer: None }
    }

    /// Consumes `key` if it is part of the reply, which is `ESC ] 11 ; rgb:RRRR/GGGG/BBBB` terminated by `BEL` or `ESC
    /// \`.
    pub(super) fn hear(&mut self, key: &KeyEvent) -> BackgroundReply {
        let is_alt = key.modifiers.contains(KeyModifiers::ALT);
        let is_ctrl = key.modifiers.contains(KeyModifiers::CONTROL);
        let Some(answer) = &mut self.answer else {
            if self.is_asked && is_alt && key.code == KeyCode::Char(']') {
                self.answer = Some(String::new());
                return BackgroundReply::Part;
            }
            return BackgroundReply::Key;
        };
        match key.code {
            KeyCode::Char('\\') if is_alt => {}
            KeyCode::Char('g') if is_ctrl => {}
            KeyCode::Char(ch) if !is_alt && !is_ctrl && answer.len() < MOST => {
                answer.push(ch);
                return BackgroundReply::Part;
            }
            _ => {
                *self = Self::default();
                return BackgroundReply::Key;
            }
        }
        let is_light = is_light(answer);
        *self = Self::default();
        is_light.map_or(BackgroundReply::Part, BackgroundReply::Light)
    }
}

/// Returns whether the color in `reply` has a luma above 50%, or `None` if it cannot be parsed.
fn is_light(answer: &str) -> Option<bool> {
    let (_, colour) = answer.split_once("rgb")?;
    let parts: Vec<&str> = colour.split_once(':')?.1.split('/').take(3).collect();
    let [red, green, blue] = parts.as_slice() else { return None };
    let share = |hex: &str| {
        let digits = u32::try_from(hex.len()).ok().filter(|digits| (1..=4).contains(digits))?;
        let value = u32::from_str_radix(hex, 16).ok()?;
        Some(value * 1000 / (16_u32.pow(digits) - 1))
    };
    Some(share(red)? * 299 + share(green)? * 587 + share(blue)? * 114 > 500_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(background: &mut Background, text: &str) -> BackgroundReply {
        let alt = |ch| KeyEvent::new(KeyCode::Char(ch), KeyModifiers::ALT);
        assert_eq!(background.hear(&alt(']')), BackgroundReply::Part);
        for ch in text.chars() {
            assert_eq!(background.hear(&KeyEvent::from(KeyCode::Char(ch))), BackgroundReply::Part);
        }
        background.hear(&alt('\\'))
    }

    #[test]
    fn the_answer_is_no_key_and_tells_light_from_dark() {
        for (text, is_light) in [
            ("11;rgb:ffff/ffff/ffff", true),
            ("11;rgb:fd/f6/e3", true),
            ("11;rgb:0000/2b2b/3636", false),
            ("11;rgba:1e/1e/1e/ff", false),
        ] {
            assert_eq!(answer(&mut Background::new(true), text), BackgroundReply::Light(is_light), "{text}");
        }
        let mut background = Background::new(true);
        assert_eq!(answer(&mut background, "11;?"), BackgroundReply::Part, "nothing that can be read");
        assert_eq!(background.hear(&KeyEvent::from(KeyCode::Char('q'))), BackgroundReply::Key);
    }

    #[test]
    fn who_was_not_asked_does_not_answer() {
        let bracket = KeyEvent::new(KeyCode::Char(']'), KeyModifiers::ALT);
        assert_eq!(Background::new(false).hear(&bracket), BackgroundReply::Key);
    }
}
