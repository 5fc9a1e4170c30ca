//! Sends notifications to the terminal and to a webhook, for both the console and the command line.

use crate::webhook::Webhook;
use pitstop_domain::run::notice::{Cause, Desktop, notification_sequence, title_sequence};
use pitstop_domain::{Failure, Notice};
use std::time::Duration;

/// Notification settings. The default disables all notifications.
#[derive(Debug, Clone, Default)]
pub struct Notifier {
    /// The causes that trigger a notification.
    pub on: Vec<Cause>,
    /// The delay before a non-urgent notification is sent.
    pub after: Duration,
    pub bell: bool,
    pub title: bool,
    pub desktop: Desktop,
    pub webhook: Option<Webhook>,
}

impl Notifier {
    /// Returns whether notifications with this cause are enabled.
    pub fn is_enabled_for(&self, notification: &Notice) -> bool {
        self.on.contains(&notification.cause)
    }

    /// Returns the terminal escape sequences for the configured bell and desktop notification.
    pub fn escape_sequences(&self, notification: &Notice) -> String {
        notification_sequence(notification, self.bell, self.desktop)
    }

    /// Returns the escape sequence that sets the terminal title, or `None` if title updates are disabled.
    pub fn title_sequence(&self, text: &str) -> Option<String> {
        self.title.then(|| title_sequence(text))
    }

    /// Posts the notification to the webhook, if one is configured.
    pub async fn post(&self, notification: &Notice) -> Result<(), Failure> {
        // A phone shows only the first words.
        let lead = if notification.cause.needs_action() { "Action needed. " } else { "" };
        match &self.webhook {
            Some(webhook) => webhook.post(&format!("pitstop: {lead}{}", notification.text)).await,
            None => Ok(()),
        }
    }
}
