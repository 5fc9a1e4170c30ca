//! Fetches an object's newest Event and a pod's last log line. These are for display only and never affect a decision.

use super::Cluster;
use super::request::{ApiRequest, core_path};
use super::rows::{EventWire, Wire as _};
use crate::Result;
use pitstop_domain::secret::redact;
use pitstop_domain::text::sanitize;
use pitstop_domain::{Level, LogLine};
use std::time::Duration;

/// The request timeout, kept short because the results are only informational.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_LINE_CHARS: usize = 200;

impl Cluster {
    /// Fetches the newest Event for an object as one line, such as `BackOff shop/web-1: restarting failed container
    /// (x12)`. For pods, warnings take precedence.
    pub async fn fetch_last_event(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<String>> {
        let url =
            if namespace.is_empty() { "/api/v1/events".into() } else { core_path(namespace, &["events"]) };
        let request = ApiRequest::get("list events for", name, url)
            .query("fieldSelector", &format!("involvedObject.kind={kind},involvedObject.name={name}"))
            .with_fixed_timeout(REQUEST_TIMEOUT);
        let events: Vec<EventWire> = self.fetch_items(&request).await?;
        // `Scheduled` never explains why a pod is not starting, and a warning is more useful than normal startup
        // Events.
        let events = events.into_iter().filter(|event| event.reason != "Scheduled");
        let lines = events.filter_map(EventWire::into_row).map(|row| row.line);
        let priority = |line: &LogLine| (kind == "Pod" && line.level == Level::Warn, line.at);
        Ok(lines.max_by_key(priority).map(|line| redact_and_truncate(&line.text)))
    }

    /// Fetches the last log line of a pod's current container, falling back to its previous one. Secrets are redacted.
    pub async fn fetch_last_log_line(&self, namespace: &str, name: &str) -> Result<Option<String>> {
        let request = ApiRequest::get("read logs of pod", name, core_path(namespace, &["pods", name, "log"]));
        let request =
            request.query("tailLines", "1").query("limitBytes", "4096").with_fixed_timeout(REQUEST_TIMEOUT);
        let current = self.inner.execute(&request).await;
        if let Ok(response) = &current
            && let Some(line) = last_line(&response.body)
        {
            return Ok(Some(line));
        }
        match self.inner.execute(&request.query("previous", "true")).await {
            Ok(response) => Ok(last_line(&response.body)),
            Err(error) => current.and(Err(error)),
        }
    }
}

fn last_line(body: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
    Some(redact_and_truncate(line))
}

fn redact_and_truncate(line: &str) -> String {
    let line = redact(&sanitize(line.trim()));
    let mut chars = line.chars();
    let short: String = chars.by_ref().take(MAX_LINE_CHARS).collect();
    if chars.next().is_some() { format!("{short}…") } else { short }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_line_is_truncated_and_redacted() {
        let line = last_line(b"first\nlogin failed: password=topsecret\n\n").expect("a line");
        assert_eq!(line, "login failed: password=[removed]");
        assert_eq!(
            last_line("x".repeat(300).as_bytes()).expect("a line").chars().count(),
            MAX_LINE_CHARS + 1
        );
        assert_eq!(last_line(b"\n \n"), None);
    }
}
