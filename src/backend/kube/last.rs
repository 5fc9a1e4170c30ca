//! Fetches an object's newest Event and a pod's last log line. These are for display only and never affect a decision.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::{EventWire, Wire as _};
use super::shapes::Items;
use crate::backend::error::Error;
use crate::domain::log::{Level, LogLine};
use crate::domain::secret::scrub;
use crate::domain::text::clean;
use std::time::Duration;

/// The request timeout, kept short because the results are only informational.
const LIMIT: Duration = Duration::from_secs(3);
const LONGEST: usize = 200;

impl Cluster {
    /// Fetches the newest Event for an object as one line, such as `BackOff shop/web-1: restarting failed container
    /// (x12)`. For pods, warnings take precedence.
    pub async fn last_event(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<String>, Error> {
        let to = match namespace {
            "" => path(&["api", "v1", "events"]),
            namespace => path(&["api", "v1", "namespaces", namespace, "events"]),
        };
        let ask = ApiRequest::get("read the object's events", name, to)
            .query("fieldSelector", &format!("involvedObject.kind={kind},involvedObject.name={name}"))
            .within(LIMIT);
        let found: Items<EventWire> = self.inner.fetch(&ask).await?;
        let lines = found.items.into_iter().filter_map(EventWire::row).map(|row| row.line);
        // `Scheduled` never explains why a pod is not starting, and a warning is more useful than normal startup
        // Events.
        let lines = lines.filter(|line| !line.text.starts_with("Scheduled "));
        let weight = |line: &LogLine| (kind == "Pod" && line.level == Level::Warn, line.at);
        Ok(lines.max_by_key(weight).map(|line| shortened(&line.text)))
    }

    /// Fetches the last log line of a pod's current container, falling back to its previous one. Secrets are redacted.
    pub async fn last_log(&self, namespace: &str, name: &str) -> Result<Option<String>, Error> {
        let to = path(&["api", "v1", "namespaces", namespace, "pods", name, "log"]);
        let ask = |previous: bool| {
            let ask = ApiRequest::get("read the pod's log", name, to.clone());
            let ask = ask.query("tailLines", "1").query("limitBytes", "4096").within(LIMIT);
            if previous { ask.query("previous", "true") } else { ask }
        };
        let now = self.inner.ask(&ask(false)).await;
        if let Ok(answer) = &now
            && let Some(line) = last_line(&answer.body)
        {
            return Ok(Some(line));
        }
        match self.inner.ask(&ask(true)).await {
            Ok(answer) => Ok(last_line(&answer.body)),
            Err(error) => now.and(Err(error)),
        }
    }
}

fn last_line(body: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
    Some(shortened(line))
}

fn shortened(line: &str) -> String {
    let line = scrub(&clean(line.trim()));
    let mut chars = line.chars();
    let short: String = chars.by_ref().take(LONGEST).collect();
    if chars.next().is_some() { format!("{short}…") } else { short }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_short_and_holds_no_secret() {
        let line = last_line(b"first\nlogin failed: password=topsecret\n\n").expect("a line");
        assert_eq!(line, "login failed: password=[removed]");
        assert_eq!(last_line("x".repeat(300).as_bytes()).expect("a line").chars().count(), LONGEST + 1);
        assert_eq!(last_line(b"\n \n"), None);
    }
}
