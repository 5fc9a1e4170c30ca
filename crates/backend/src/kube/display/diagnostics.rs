//! Fetches an object's newest Event and a pod's last log line. These are for display only and never affect a
//! decision.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::denial::without_preambles;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::rows::{EventWire, Wire as _};
use pitstop_domain::base::secret::clean;
use pitstop_domain::base::text::{pluralize, prefixed};
use pitstop_domain::{Level, LogLine, PodPhase, PodRow};
use std::time::Duration;

/// The request timeout, kept short because the results are only informational.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The kubelet limits the rate of a pod's Events, so that of a kill can be much older than the kill.
const KILL_VALIDITY: Duration = Duration::from_mins(30);
const MAX_LINE_CHARS: usize = 200;

/// Drops the middle of a long chain of errors, whose cause is at its end.
fn without_wrappers(event: &str) -> String {
    const MAX_LENGTH: usize = 130;
    let redacted = clean(event);
    let mut parts: Vec<&str> = redacted.split(": ").collect();
    while parts.len() > 3 && parts.concat().len() > MAX_LENGTH {
        parts.remove(1);
    }
    redact_and_truncate(&parts.join(": "))
}

/// What an object's Events show.
#[derive(Default)]
struct LastEvents {
    /// Why the kubelet or the kernel keeps killing a container of the pod.
    kill: Option<String>,
    newest: Option<String>,
}

/// Describes why a container of `pod` was last killed. Its exit status does not show that a probe did it.
fn describe_kill(pod: &PodRow, events: &[EventWire]) -> Option<String> {
    if pod.is_serving(crate::clock::now()) {
        return None;
    }
    if pod.crash.is_some() && pod.last_termination.as_deref() == Some("OOMKilled") {
        return Some(format!("ran out of memory, {}", pluralize(pod.restarts as usize, "restart")));
    }

    let newest = events.iter().filter_map(EventWire::last_seen).max()?;
    let is_recent = |event: &&EventWire| event.last_seen().is_some_and(|at| newest.since(at) < KILL_VALIDITY);
    let kills = events.iter().filter(is_recent).filter_map(|event| Some((event, event.killing_probe()?)));
    let (event, probe) = kills.max_by_key(|(event, _)| event.last_seen())?;
    Some(format!("killed by its {probe} probe, {}", pluralize(event.count() as usize, "time")))
}

impl Cluster {
    /// Fetches the newest Event for an object as one line, such as
    /// `BackOff shop/web-1: restarting failed container (x12)`. For pods, warnings take precedence, and
    /// Events about a state that the pod has left are skipped.
    pub async fn fetch_last_event(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<String>> {
        let LastEvents { kill, newest } = self.fetch_last_events(kind, namespace, name).await?;
        Ok(kill.or(newest).as_deref().map(redact_and_truncate))
    }

    async fn fetch_last_events(&self, kind: &str, namespace: &str, name: &str) -> Result<LastEvents> {
        let url =
            if namespace.is_empty() { "/api/v1/events".into() } else { core_path(namespace, &["events"]) };
        let request = ApiRequest::get("list events for", name, url)
            .query("fieldSelector", &format!("involvedObject.kind={kind},involvedObject.name={name}"))
            .with_fixed_timeout(REQUEST_TIMEOUT);
        let pod =
            async { if kind == "Pod" { self.fetch_pod(namespace, name).await.ok().flatten() } else { None } };
        let (events, pod) = futures::join!(self.fetch_items::<EventWire>(&request), pod);
        let mut events = events?;
        events.retain(|event| pod.as_ref().is_none_or(|(pod, _)| !is_outdated(event, pod)));

        let kill = pod.and_then(|(pod, _)| describe_kill(&pod, &events));

        let lines = events.into_iter().filter_map(EventWire::into_row).map(|row| row.line);
        // A warning is more useful than the normal Events of a start.
        let priority = |line: &LogLine| (kind == "Pod" && line.level == Level::Warn, line.at);
        Ok(LastEvents { kill, newest: lines.max_by_key(priority).map(|line| line.text) })
    }

    /// Returns how a pod's failing container last ended, and its latest Event. `origin` is the node that its
    /// application has left.
    pub async fn explain_unready(
        &self,
        pod: &pitstop_domain::PodKey,
        origin: Option<&pitstop_domain::NodeName>,
    ) -> Option<String> {
        let (detail, event) = futures::join!(
            self.fetch_pod_detail(pod),
            self.fetch_last_events("Pod", &pod.namespace, &pod.name)
        );
        let containers: Vec<_> = detail
            .into_iter()
            .flat_map(|detail| detail.containers)
            .filter(|container| !container.ready)
            .collect();

        // The message after the status is the application's own output, which is never stored.
        let exit = containers
            .iter()
            .find_map(|container| Some(container.last.as_ref()?.split(": ").next()?.to_owned()));
        // The kubelet says why it cannot create a container, also after the Events have expired.
        let mut never_started =
            containers.iter().filter(|container| container.since.is_none() && container.last.is_none());
        let obstacle =
            never_started.find_map(|container| container.state.splitn(3, ": ").nth(2)).map(without_wrappers);
        let LastEvents { kill, newest } = event.unwrap_or_default();
        // The other Events only show what follows from the kill.
        if let Some(kill) = kill {
            return Some(kill + &prefixed("; ", exit));
        }

        let event = newest.map(|text| without_wrappers(&text.replace(&format!(" {pod}"), "")));

        // The back-off that follows an exit adds nothing to it.
        let event = event.filter(|text| exit.is_none() || !text.starts_with("BackOff"));

        let copy = Box::pin(self.describe_image_copy(&containers, origin)).await;
        let parts: Vec<String> = [copy, exit, obstacle.or(event)].into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Fetches the newest Event about a pod that one of `apps`, or one of their ReplicaSets, could not
    /// create.
    pub async fn fetch_creation_failure(&self, namespace: &str, apps: &[&str]) -> Result<Option<String>> {
        let request = ApiRequest::get("list events in", namespace, core_path(namespace, &["events"]))
            .query("fieldSelector", "reason=FailedCreate")
            .with_fixed_timeout(REQUEST_TIMEOUT);
        let is_relevant = |event: &EventWire| {
            let owner = event.involved_object.name.as_str();
            let is_revision = event.involved_object.kind == "ReplicaSet";
            apps.contains(&owner)
                || is_revision && owner.rsplit_once('-').is_some_and(|(app, _)| apps.contains(&app))
        };
        let events = self.fetch_items::<EventWire>(&request).await?;
        let Some(event) = events.into_iter().filter(is_relevant).max_by_key(EventWire::last_seen) else {
            return Ok(None);
        };
        let text =
            format!("{} {}: {}", event.reason, event.involved_object.name, without_preambles(&event.message));
        Ok(Some(redact_and_truncate(&text)))
    }

    /// Fetches the last log line of a pod's current container, falling back to its previous one. Secrets are
    /// redacted.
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

/// Returns `true` if `event` is about an earlier pod of the same name, or about a problem that the pod no
/// longer has.
fn is_outdated(event: &EventWire, pod: &PodRow) -> bool {
    let uid = event.involved_object.uid.as_str();
    // The kubelet records the Events of a static pod under another UID than that of its mirror.
    let is_other_pod = !pod.mirror && !uid.is_empty() && uid != pod.key.uid.as_str();
    let started = pod.started.filter(|_| pod.phase == PodPhase::Running);
    is_other_pod
        || event.reason == "FailedScheduling" && pod.node.is_some()
        || event.reason == "Unhealthy" && pod.awaits_readiness_gate()
        || event.last_seen().zip(started).is_some_and(|(seen, started)| seen < started && pod.restarts == 0)
}

fn last_line(body: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
    Some(redact_and_truncate(line))
}

fn redact_and_truncate(line: &str) -> String {
    let line = clean(line.trim());
    let mut chars = line.chars();
    let short: String = chars.by_ref().take(MAX_LINE_CHARS).collect();
    if chars.next().is_some() { format!("{short}…") } else { short }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_that_kills_a_container_is_its_cause() {
        let event = |reason: &str, message: &str, minute: u32| {
            let at = format!("2026-01-02T03:{minute:02}:00Z");
            let event =
                serde_json::json!({"reason": reason, "message": message, "count": 3, "lastTimestamp": at});
            serde_json::from_str::<EventWire>(&event.to_string()).unwrap()
        };
        let mut pod = pitstop_domain::cluster::pod::sample("data", "db");
        pod.has_ready_condition = false;
        let cause = |message: &str, minute| {
            describe_kill(
                &pod,
                &[event("Killing", message, minute), event("Unhealthy", "Readiness probe failed", 50)],
            )
        };

        let killed = "Container db failed liveness probe, will be restarted";
        assert_eq!(cause(killed, 48).as_deref(), Some("killed by its liveness probe, 3 times"));
        assert_eq!(cause(killed, 10), None, "long ago");
        assert_eq!(cause("Stopping container db", 48), None);
    }

    #[test]
    fn skips_events_about_states_that_the_pod_has_left() {
        let event = |reason: &str, uid: &str, time: &str| -> EventWire {
            let time = format!("2026-01-02T{time}:00Z");
            let event =
                serde_json::json!({"reason": reason, "involvedObject": {"uid": uid}, "lastTimestamp": time});
            serde_json::from_value(event).expect("an Event")
        };

        let started = pitstop_domain::Stamp::parse("2026-01-02T10:00:00Z");
        let mut running =
            PodRow { node: Some("w".into()), phase: PodPhase::Running, started, ..PodRow::default() };
        running.key.uid = "new".into();
        assert!(!is_outdated(&event("Unhealthy", "new", "10:01"), &running));
        assert!(is_outdated(&event("Unhealthy", "old", "10:01"), &running));
        assert!(is_outdated(&event("FailedMount", "new", "09:59"), &running));
        assert!(is_outdated(&event("FailedScheduling", "new", "10:01"), &running));
        assert!(!is_outdated(&event("FailedScheduling", "", "09:59"), &PodRow::default()));
    }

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
