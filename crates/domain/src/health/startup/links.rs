//! Judges each component of a node from what its host and the cluster report.

use super::{HostLog, Link, LinkState, NodeReports, ServerReading, StartupReading, Symptom, UnitReading};
use crate::base::answer::Answer;
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_rounded};
use crate::cluster::node::Readiness;
use std::time::Duration;

/// How long after the boot a unit may be inactive.
const UNIT_GRACE: Duration = Duration::from_secs(20);
/// How long systemd may take to start a unit. It waits without a limit for k3s and RKE2.
const START_LIMIT: Duration = Duration::from_mins(3);
/// A unit that has restarted counts as running once it has been active for this long.
const STEADY_AFTER: Duration = Duration::from_secs(8);
/// How long the kubelet may take to start a static pod.
const POD_GRACE: Duration = Duration::from_secs(40);
/// How long after the kubelet's start a running component may be unhealthy.
const HEALTH_GRACE: Duration = Duration::from_mins(1);
/// A kubelet renews its lease every 10s, and counts as silent after at least 40s.
const RECENT_HEARTBEAT: Duration = Duration::from_secs(30);

impl StartupReading {
    /// Returns the links after the host's. Each is judged alone.
    pub(super) fn links(&self, reports: &NodeReports, now: Stamp) -> Vec<Link> {
        let mut links: Vec<Link> = self.runtime.iter().map(|unit| self.runtime_link(unit, reports)).collect();
        links.extend(self.kubelet.iter().map(|unit| self.unit_link(unit)));

        if let Some(etcd) = &self.etcd {
            let mut link = self.server_link("etcd", etcd, reports.is_member_healthy);
            if reports.is_member_cut_off && link.symptom == Some(Symptom::Unhealthy) {
                link = link.fails(Symptom::CutOff, "runs, but has no leader and cannot serve");
            }
            links.push(link);
        }

        if let Some(server) = &self.api_server {
            // A running API server cannot serve without its local member.
            let lacks_etcd = self.etcd.is_some() && reports.is_member_healthy == Answer::No;
            let is_ready = match self.is_api_server_ready {
                Answer::Unknown if lacks_etcd => Answer::No,
                Answer::Unknown => reports.is_api_server_ready,
                from_its_host => from_its_host,
            };

            let link = self.server_link("API server", server, is_ready);
            let is_consequence = !reports.has_quorum && link.state == LinkState::Broken;
            links.push(if is_consequence {
                link.with(LinkState::Waiting, "waits for etcd's quorum")
            } else {
                link
            });
        }
        links.push(self.ready_link(reports, now));

        let controllers =
            self.controllers.iter().map(|(name, server)| self.server_link(name, server, Answer::Unknown));
        if links.iter().all(|link| matches!(link.state, LinkState::Up | LinkState::Unknown)) {
            links.extend(controllers.filter(|link| link.state == LinkState::Broken));
        }
        links
    }

    pub fn kubelet_log(&self) -> Option<HostLog> {
        self.kubelet.as_ref().map(|unit| HostLog::Unit(unit.name.clone()))
    }

    fn kubelet_age(&self) -> Duration {
        self.kubelet.as_ref().map_or(self.uptime, |unit| unit.active_for.unwrap_or_default())
    }

    /// An active unit can hang. Only the kubelet's Ready condition shows that.
    fn runtime_link(&self, unit: &UnitReading, reports: &NodeReports) -> Link {
        let link = self.unit_link(unit);
        let message = reports.node.ready_message.as_deref().unwrap_or_default();
        let is_blamed =
            reports.node.readiness == Readiness::NotReady && message.contains("container runtime is down");
        let is_settled = unit.active_for.unwrap_or_default().min(self.kubelet_age()) >= HEALTH_GRACE;

        if is_blamed && is_settled && reports.is_ready == Answer::No {
            return link.fails(
                Symptom::Unresponsive,
                "runs, but the kubelet reports that the container runtime is down",
            );
        }
        link
    }

    fn unit_link(&self, unit: &UnitReading) -> Link {
        let link = Link::new(&unit.name, Some(HostLog::Unit(unit.name.clone())));
        let is_looping = unit.restarts >= 2;
        let is_hung = unit.is_queued && !unit.has_failed && unit.changed_ago >= START_LIMIT;

        match unit.active_for {
            Some(age) if age >= STEADY_AFTER || !is_looping => link,
            _ if unit.is_masked => link.fails(Symptom::Masked, "is stopped and masked"),
            None if is_hung => link.fails(
                Symptom::Hangs,
                &format!("has been starting for {}", format_rounded(unit.changed_ago)),
            ),
            _ if is_looping && (unit.has_failed || unit.is_queued || unit.active_for.is_some()) => {
                link.fails(Symptom::Exits, "fails to start")
            }
            _ if self.uptime < UNIT_GRACE => link.with(LinkState::Waiting, "is starting"),
            _ if unit.has_failed => link.fails(Symptom::Exits, "fails to start"),
            _ if unit.is_queued => link.with(LinkState::Waiting, "is starting"),
            _ if unit.is_enabled => link.fails(Symptom::Stopped, "is stopped"),
            _ => link.fails(Symptom::Disabled, "is stopped and disabled"),
        }
    }

    fn server_link(&self, name: &str, server: &ServerReading, is_healthy: Answer) -> Link {
        let age = self.kubelet_age();
        let link = match server {
            ServerReading::Unit(unit) => Link { name: name.to_owned(), ..self.unit_link(unit) },
            ServerReading::StaticPod { log, is_running, attempts } => {
                let link = Link::new(name, Some(log.clone()));
                match (is_running, attempts) {
                    (Answer::Yes, _) => link,
                    (Answer::Unknown, _) if is_healthy == Answer::Yes => link,
                    (Answer::Unknown, _) => link.with(LinkState::Unknown, "has an unknown state"),
                    (_, Some(2..)) => link.fails(Symptom::Exits, "fails to start"),
                    _ if age < POD_GRACE => link.with(LinkState::Waiting, "is starting"),
                    (_, Some(0)) => link.not_started(),
                    _ => link.fails(Symptom::Exits, "is not running"),
                }
            }
        };

        match is_healthy {
            _ if link.state != LinkState::Up => link,
            Answer::Yes => link,
            Answer::Unknown => link.with(LinkState::Unknown, "runs, but its health is unknown"),
            // Only the kubelet may have restarted, so this does not claim that the component is starting.
            Answer::No if age < HEALTH_GRACE => link.with(LinkState::Waiting, "runs, but is not healthy yet"),
            Answer::No => link.fails(Symptom::Unhealthy, "is running but unhealthy"),
        }
    }

    fn ready_link(&self, reports: &NodeReports, now: Stamp) -> Link {
        let node = &reports.node;
        let is_this_boot = node.boot_id.is_empty() || node.boot_id == self.boot_id;
        let is_reporting = is_this_boot && node.readiness == Readiness::NotReady;
        let reason = prefixed(": ", if is_reporting { node.ready_message.as_ref() } else { None });
        let has_reconnected = node.readiness == Readiness::Unknown
            && self.kubelet.is_some()
            && node.heartbeat > node.ready_since
            && node.heartbeat.is_some_and(|at| now.since(at) < RECENT_HEARTBEAT);

        let (state, text) = match reports.is_ready {
            Answer::Unknown => (LinkState::Unknown, "the node's status is unknown".to_owned()),
            Answer::Yes if is_this_boot => (LinkState::Up, "the node is Ready".to_owned()),
            _ if self.kubelet_age() < HEALTH_GRACE || !reports.has_quorum => {
                (LinkState::Waiting, format!("the kubelet has not reported Ready yet{reason}"))
            }
            _ if is_reporting => (LinkState::Broken, format!("the kubelet reports NotReady{reason}")),
            _ if has_reconnected => {
                (LinkState::Broken, "the kubelet has reconnected, but has not reported Ready yet".to_owned())
            }
            _ if self.kubelet.is_none() => {
                (LinkState::Broken, "no kubelet reports, and none of its usual units exists".to_owned())
            }
            _ => (LinkState::Broken, "the kubelet runs, but does not report to the API server".to_owned()),
        };

        let symptom = if has_reconnected { Symptom::StaleStatus } else { Symptom::Unhealthy };
        let symptom = (state == LinkState::Broken).then_some(symptom);
        Link { state, text, symptom, ..Link::new(super::READY_LINK, self.kubelet_log()) }
    }
}
