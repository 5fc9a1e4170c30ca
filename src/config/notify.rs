//! Notification settings (`[notify]`) and maintenance windows (`[[window]]`).

use crate::backend::input_file;
use crate::backend::webhook::Webhook;
use crate::domain::run::notice::{Cause, Desktop};
use crate::domain::run::window::Window;
use crate::domain::{Failure, FailureKind};
use serde::Deserialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The environment variable that overrides the configured webhook URL.
const WEBHOOK_ENV_VAR: &str = "PITSTOP_WEBHOOK";

/// A string that is redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(redacted)")
    }
}

/// Notification settings (`[notify]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NotifyConfig {
    /// The events that trigger a notification.
    pub on: Vec<Cause>,
    /// How long a prompt may go unanswered before a notification is sent.
    pub after: super::Span,
    pub bell: bool,
    pub title: bool,
    pub desktop: Desktop,
    /// The URL of a Slack-compatible webhook.
    pub webhook: Option<Secret>,
    /// A file that contains the webhook URL.
    pub webhook_file: Option<PathBuf>,
}

impl Default for NotifyConfig {
    fn default() -> Self {
        Self {
            on: vec![Cause::Started, Cause::NeedsYou, Cause::Failed, Cause::Ended],
            after: super::Span(Duration::from_secs(30)),
            bell: true,
            title: true,
            desktop: Desktop::default(),
            webhook: None,
            webhook_file: None,
        }
    }
}

impl NotifyConfig {
    /// Resolves `webhook_file` against `base`.
    pub(super) fn resolve_paths(&mut self, base: &Path) {
        self.webhook_file.iter_mut().for_each(|path| *path = super::paths::resolve_path(path, base));
    }

    /// Returns the webhook, if any. The URL comes from the environment, `webhook_file` or `webhook`, in that
    /// order.
    pub fn webhook(&self, env: &dyn Fn(&str) -> Option<String>) -> Result<Option<Webhook>, Failure> {
        let url = match (env(WEBHOOK_ENV_VAR).filter(|text| !text.trim().is_empty()), &self.webhook_file) {
            (Some(url), _) => Some(url),
            (None, Some(path)) => {
                let text = input_file::read_secret(path).map(|url| url.as_str().to_owned());
                Some(text.map_err(|why| {
                    let message = format!("could not read webhook file {}: {why}", path.display());
                    Failure::new(FailureKind::Local, message)
                })?)
            }
            (None, None) => self.webhook.as_ref().map(|secret| secret.0.clone()),
        };
        url.map(|url| Webhook::new(&url)).transpose()
    }
}

/// A validated maintenance window.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawWindow")]
pub struct WindowConfig {
    pub(super) window: Window,
    /// The context globs that it applies to. An empty list matches every context.
    pub(super) contexts: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawWindow {
    #[serde(default)]
    days: Vec<String>,
    from: String,
    to: String,
    zone: String,
    #[serde(default)]
    contexts: Vec<String>,
}

impl TryFrom<RawWindow> for WindowConfig {
    type Error = String;

    fn try_from(raw: RawWindow) -> Result<Self, String> {
        Window::new(&raw.days, &raw.from, &raw.to, &raw.zone)
            .map(|window| Self { window, contexts: raw.contexts })
    }
}

#[cfg(test)]
mod tests {
    use crate::config::parse;
    use std::path::Path;

    fn parse_notify(text: &str) -> super::NotifyConfig {
        parse(text, Path::new("/etc/pitstop/config.toml")).unwrap().notify
    }

    #[test]
    fn webhook_url_is_redacted_and_env_overrides_it() {
        let config = parse_notify("[notify]\nwebhook = \"https://configured.example/topsecret\"\n");
        assert!(!format!("{config:?}").contains("topsecret"));
        let host = |env: Option<&str>| {
            let webhook = config.webhook(&|_| env.map(str::to_owned)).unwrap().unwrap();
            webhook.host().to_owned()
        };
        assert_eq!(host(None), "configured.example");
        assert_eq!(host(Some("https://env.example/topsecret\n")), "env.example");
        let error = config.webhook(&|_| Some("topsecret".to_owned())).unwrap_err();
        assert!(!error.to_line().contains("topsecret"), "{error}");
        assert!(parse_notify("").webhook(&|_| None).unwrap().is_none());
    }

    #[test]
    fn rejects_invalid_window_time() {
        let text = "[[cluster.\"*\".window]]\nfrom = \"22:00\"\nto = \"5\"\nzone = \"UTC\"\n";
        let error = parse(text, Path::new("/etc/pitstop/config.toml")).unwrap_err();
        assert!(error.message.contains("invalid time \"5\""), "{error}");
        let text = "[[cluster.\"*\".window]]\nfrom = \"22:00\"\nto = \"05:00\"\nzone = \"UTC\"\n";
        let config = parse(text, Path::new("/etc/pitstop/config.toml")).unwrap();
        assert_eq!(config.cluster("any").timing().windows.0.len(), 1);
    }
}
