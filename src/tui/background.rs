//! Parses the terminal's reply to the background color query, which arrives as ordinary key events.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

const MAX_REPLY_LEN: usize = 64;

/// Separates the reply to the background color query from real key presses.
#[derive(Debug, Default)]
pub(super) struct BackgroundDetector {
    is_awaiting_reply: bool,
    /// The part of the reply received so far, or `None` if it has not started.
    reply: Option<String>,
}

/// The meaning of one key event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BackgroundReply {
    /// The event is a real key press.
    Key,
    /// The event was part of the reply and must be ignored.
    Consumed,
    /// The reply is complete. Holds `true` if the background is light.
    Light(bool),
}

impl BackgroundDetector {
    /// Creates a detector. Unless `is_awaiting_reply` is set, it treats every event as a key press.
    pub(super) fn new(is_awaiting_reply: bool) -> Self {
        Self { is_awaiting_reply, reply: None }
    }

    /// Consumes `key` if it is part of the reply, which is `ESC ] 11 ; rgb:RRRR/GGGG/BBBB` terminated by
    /// `BEL` or `ESC \`.
    pub(super) fn feed(&mut self, key: &KeyEvent) -> BackgroundReply {
        let is_alt = key.modifiers.contains(KeyModifiers::ALT);
        let is_ctrl = key.modifiers.contains(KeyModifiers::CONTROL);
        let Some(reply) = &mut self.reply else {
            if self.is_awaiting_reply && is_alt && key.code == KeyCode::Char(']') {
                self.reply = Some(String::new());
                return BackgroundReply::Consumed;
            }
            return BackgroundReply::Key;
        };

        match key.code {
            KeyCode::Char('\\') if is_alt => {}
            KeyCode::Char('g') if is_ctrl => {}
            KeyCode::Char(ch) if !is_alt && !is_ctrl && reply.len() < MAX_REPLY_LEN => {
                reply.push(ch);
                return BackgroundReply::Consumed;
            }
            _ => {
                *self = Self::default();
                return BackgroundReply::Key;
            }
        }

        let is_light = parse_is_light(reply);
        *self = Self::default();
        is_light.map_or(BackgroundReply::Consumed, BackgroundReply::Light)
    }
}

/// Returns whether the color in `reply` has a luma above 50%, or `None` if it cannot be parsed.
fn parse_is_light(reply: &str) -> Option<bool> {
    let (_, color) = reply.split_once("rgb")?;
    let parts: Vec<&str> = color.split_once(':')?.1.split('/').take(3).collect();
    let [red, green, blue] = parts.as_slice() else { return None };
    let per_mille = |hex: &str| {
        let digits = u32::try_from(hex.len()).ok().filter(|digits| (1..=4).contains(digits))?;
        let value = u32::from_str_radix(hex, 16).ok()?;
        Some(value * 1000 / (16_u32.pow(digits) - 1))
    };
    Some(per_mille(red)? * 299 + per_mille(green)? * 587 + per_mille(blue)? * 114 > 500_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed_reply(detector: &mut BackgroundDetector, text: &str) -> BackgroundReply {
        let alt = |ch| KeyEvent::new(KeyCode::Char(ch), KeyModifiers::ALT);
        assert_eq!(detector.feed(&alt(']')), BackgroundReply::Consumed);
        for ch in text.chars() {
            assert_eq!(detector.feed(&KeyEvent::from(KeyCode::Char(ch))), BackgroundReply::Consumed);
        }
        detector.feed(&alt('\\'))
    }

    #[test]
    fn detects_light_and_dark_backgrounds() {
        for (text, is_light) in [
            ("11;rgb:ffff/ffff/ffff", true),
            ("11;rgb:fd/f6/e3", true),
            ("11;rgb:0000/2b2b/3636", false),
            ("11;rgba:1e/1e/1e/ff", false),
        ] {
            assert_eq!(
                feed_reply(&mut BackgroundDetector::new(true), text),
                BackgroundReply::Light(is_light),
                "{text}"
            );
        }

        let mut detector = BackgroundDetector::new(true);
        assert_eq!(feed_reply(&mut detector, "11;?"), BackgroundReply::Consumed, "nothing that can be read");
        assert_eq!(detector.feed(&KeyEvent::from(KeyCode::Char('q'))), BackgroundReply::Key);
    }

    #[test]
    fn passes_keys_through_without_query() {
        let bracket = KeyEvent::new(KeyCode::Char(']'), KeyModifiers::ALT);
        assert_eq!(BackgroundDetector::new(false).feed(&bracket), BackgroundReply::Key);
    }
}
