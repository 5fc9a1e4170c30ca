//! Checks that a node is really lost, using its kubelet, host and power state, and that etcd and the provisioner can do
//! without it.
//!
//! A machine that is still running keeps its identity, so removing its member and creating another alongside it would
//! lose data. Any sign of life therefore fails the check, and so does any source that cannot be read.

use super::cluster::is_of_lost;
use super::etcd::{about, hosts_none, lost, prefix, view};
use super::scene::absent;
use super::{GateInput, Judged, judged, needless};
use crate::backend::host::Hosts;
use crate::backend::local;
use crate::domain::gate::Offender;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::power::PowerState;
use crate::domain::report::{FailureKind, Report};
use crate::domain::time::brief;
use crate::engine::settings::Backends;
use futures::FutureExt;

/// Maximum number of other nodes probed to rule out a network problem.
const WITNESSES: usize = 4;

/// Whether a node's host responds over SSH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Presence {
    Answers(String),
    Silent(String),
    Unclear(Report),
}

/// The evidence on whether a node is lost.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// The result of probing the host, or `None` if SSH is not configured.
    pub host: Option<Presence>,
    /// The power state, or `None` if the node has no BMC configured.
    pub power: Option<Result<PowerState, Report>>,
    /// The exit code and last output lines of the provisioner's check, or `None` if no check is configured.
    pub check: Option<Result<(i32, Vec<String>), Report>>,
}

impl Evidence {
    /// Queries all sources concurrently. Returns `None` if there is no target node.
    pub(super) async fn read(backends: &Backends, target: Option<&NodeRow>) -> Option<Self> {
        let row = target?;
        let (host, power, check) =
            futures::join!(presence(backends, row), power(backends, row), check(backends, row));
        Some(Self { host, power, check })
    }

    fn alive(&self, node: &NodeName) -> Vec<String> {
        let host = match &self.host {
            Some(Presence::Answers(what)) => Some(what.clone()),
            _ => None,
        };
        let power = match &self.power {
            Some(Ok(state)) if *state != PowerState::Off => Some(format!(
                "its power is {state}: {} switches it off",
                crate::cmd!("pitstop run power-off {}", node)
            )),
            _ => None,
        };
        host.into_iter().chain(power).collect()
    }

    /// Returns the failure that makes the evidence inconclusive, if any. A powered-off machine is sufficient proof even
    /// if its host cannot be probed.
    fn untold(&self) -> Option<Report> {
        match (&self.power, &self.host) {
            (Some(Err(report)), _) | (None, Some(Presence::Unclear(report))) => Some(report.clone()),
            (Some(Ok(_)), _) | (None, Some(Presence::Silent(_) | Presence::Answers(_))) => None,
            (None, None) => {
                let why = "neither its host nor its power can be asked: see [cluster.X.ssh] and [cluster.X.bmc.NODE]";
                Some(absent(why))
            }
        }
    }
}

/// Probes the host and its power state again, and fails if the node shows signs of life or the result is inconclusive.
pub async fn still_silent(backends: &Backends, row: &NodeRow) -> Result<(), Report> {
    let (host, power) = futures::join!(presence(backends, row), power(backends, row));
    let evidence = Evidence { host, power, check: None };
    let alive = evidence.alive(&row.name);
    if alive.is_empty() {
        return evidence.untold().map_or(Ok(()), Err);
    }
    let words = format!("{} is not lost any more: {}", row.name, alive.join("; "));
    Err(Report::new(FailureKind::Identity, words)
        .hint("first switch the old machine off for good; two machines with one identity lose data"))
}

async fn power(backends: &Backends, row: &NodeRow) -> Option<Result<PowerState, Report>> {
    let bmc = backends.settings.service.bmc.get(&row.name)?;
    Some(bmc.status(&row.name).await.map_err(Report::from))
}

/// Probes a node's host over SSH. Returns `None` if SSH is not configured.
async fn presence(backends: &Backends, row: &NodeRow) -> Option<Presence> {
    let hosts = backends.hosts.as_ref()?;
    Some(match hosts.boot_id(row).await {
        Ok(boot) => Presence::Answers(format!("its host answers over SSH, in boot {boot}")),
        Err(error) => match error.kind {
            // An unreachable jump host implies nothing about the node behind it.
            FailureKind::Unreachable | FailureKind::Timeout
                if error.target.starts_with(row.name.as_str()) =>
            {
                match hosts.may_run(row, &error).await {
                    Some(what) => Presence::Unclear(doubt(row, what)),
                    None if is_way_open(backends, hosts, row).await => {
                        Presence::Silent(error.report().line())
                    }
                    None => Presence::Unclear(doubt(
                        row,
                        "no other node answers over SSH either: the network may be the cause",
                    )),
                }
            }
            FailureKind::Identity | FailureKind::Unauthorized => {
                Presence::Answers(format!("a host answers at its address: {}", error.report().line()))
            }
            _ => Presence::Unclear(error.report()),
        },
    })
}

/// Returns whether SSH reaches any of a few other nodes, preferring Ready ones. If none responds, the network may be at
/// fault rather than the node.
async fn is_way_open(backends: &Backends, hosts: &Hosts, row: &NodeRow) -> bool {
    let Ok(mut others) = backends.cluster.node_objects().await else { return false };
    others.retain(|other| other.name != row.name);
    others.sort_by_key(|other| (!other.is_ready(), other.is_control_plane() != row.is_control_plane()));
    others.truncate(WITNESSES);
    let asked = others.iter().map(|other| hosts.boot_id(other).boxed());
    !others.is_empty() && futures::future::select_ok(asked).await.is_ok()
}

/// Builds the failure for a host that may still be powered on. Only a BMC can prove that the machine is off.
fn doubt(row: &NodeRow, what: &str) -> Report {
    let words = format!("{} refuses SSH logins, and {what}", row.name);
    Report::new(FailureKind::Unexpected, words)
        .hint("switch it off for good; with [cluster.X.bmc.NODE] its power is asked")
}

async fn check(backends: &Backends, row: &NodeRow) -> Option<Result<(i32, Vec<String>), Report>> {
    let check = backends.settings.service.replace.check.as_ref()?;
    let answer = match local::fill(&check.argv, row.name.as_str(), row.address.as_deref()) {
        Ok(argv) => local::ask(&argv, check.limit).await,
        Err(error) => Err(error),
    };
    Some(answer.map_err(Report::from))
}

/// Checks that the node's kubelet, host, power state and API server show no sign of life.
pub(super) fn node(scene: &GateInput) -> Judged {
    scene.nodes()?;
    let (Some(row), Some(evidence)) = (scene.target(), &scene.loss) else {
        return Err(absent("there is no such node"));
    };
    let (mut found, mut words) = (Vec::new(), Vec::new());
    match silence(scene, row) {
        Ok(silent) => words.push(silent),
        Err(alive) => found.push(alive),
    }
    if let Some(Presence::Silent(what)) = &evidence.host {
        words.push(format!("its host does not answer: {what}"));
    }
    if evidence.power == Some(Ok(PowerState::Off)) {
        words.push("its power is off".to_owned());
    }
    found.extend(evidence.alive(&row.name));
    let served = scene.endpoints.iter().flatten().find(|(at, said)| said.is_ok() && is_of_lost(scene, at));
    found.extend(served.map(|(address, _)| format!("its API server answers at {address}")));
    let untold = scene.no_beats().cloned().or_else(|| evidence.untold());
    if let Some(why) = untold.filter(|_| found.is_empty()) {
        return Err(why);
    }
    let hint = format!(
        "a node that has just died is silent within a minute: retry then; one that answers is not lost: reboot {}, or drain it",
        row.name
    );
    let offenders = found.into_iter().map(|what| {
        Offender::new("Node", row.name.as_str(), format!("({what})")).on(Some(&row.name)).hint(hint.clone())
    });
    judged(offenders.collect(), words.join("; "))
}

/// Returns `Ok` with the evidence that the kubelet is down, or `Err` with the evidence that it is alive.
fn silence(scene: &GateInput, row: &NodeRow) -> Result<String, String> {
    if row.is_ready() {
        return Err("it is Ready".to_owned());
    }
    let Some(beat) = row.heartbeat else { return Ok("its kubelet never sent a heartbeat".to_owned()) };
    let age = scene.clock.since(beat);
    if age > scene.settings.timing.fresh {
        Ok(format!("its kubelet's last heartbeat was {} ago", brief(age)))
    } else {
        Err(format!("its kubelet sent a heartbeat {} ago", brief(age)))
    }
}

/// Checks that the node's member is down and that the others keep quorum once it is removed.
pub(super) fn quorum(scene: &GateInput) -> Judged {
    let view = view(scene)?;
    let Some(node) = &scene.node else { return Err(absent("no node")) };
    if hosts_none(scene, view) {
        return needless("the node hosts no etcd member");
    }
    let (mut offenders, mut sums) = (Vec::new(), Vec::new());
    for cluster in view.clusters() {
        let Some(quorum) = cluster.quorum() else { continue };
        let Some(member) = cluster.on_node(node) else {
            if cluster.members.iter().all(|member| member.node.is_some()) {
                continue;
            }
            let why = format!("it is unknown which {} member this node hosts", cluster.label());
            return Err(absent(&why));
        };
        let sum = format!("{}{}", prefix(cluster), quorum.words_without(member));
        if member.speaks() {
            offenders.push(about(member, "answers, so it is not lost".to_owned()));
        } else if cluster.leader().is_some_and(|leader| leader.id == member.id) {
            offenders.push(about(member, "leads etcd, so it is not lost".to_owned()));
        } else if !quorum.may_remove(member) {
            offenders.extend(lost(cluster, &sum));
        }
        sums.push(sum);
    }
    judged(offenders, sums.join("; "))
}

/// Checks that the provisioner's check command, if configured, exits 0.
pub(super) fn provisioner(scene: &GateInput) -> Judged {
    let check = scene.loss.as_ref().and_then(|evidence| evidence.check.as_ref());
    match check {
        None => needless("no check is configured for it"),
        Some(Err(report)) => Err(report.clone()),
        Some(Ok((0, lines))) => {
            let evidence = std::iter::once("its check ended with 0".to_owned()).chain(lines.iter().cloned());
            let evidence = evidence.collect::<Vec<_>>().join(" | ");
            judged(Vec::new(), evidence)
        }
        Some(Ok((status, lines))) => {
            let what = format!("ended with {status}: {}", lines.join(" | "));
            let offender = Offender::new("Check", "provisioner", what);
            judged(vec![offender], String::new())
        }
    }
}
