//! Waits for a rebooted node to return: first for a new boot ID, then for that boot's kubelet to report Ready.

use super::power;
use super::presence::boot_now;
use super::reboot::last_known;
use crate::backend::clock::now;
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress};
use crate::domain::time::{Stamp, brief, clock};
use crate::engine::checkpoint::Checkpoint;
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Timing;
use std::time::Duration;

/// How long to wait before the host's unit states are added to the progress message.
const QUICK: Duration = Duration::from_secs(30);
/// How long a host key mismatch is tolerated while the host boots.
const STRANGER: Duration = Duration::from_mins(2);

/// Plans the step that waits for `node` to return.
pub(in crate::engine) fn plan(node: &NodeName, timing: &Timing) -> Step {
    Step {
        timeout: timing.back + timing.ready,
        ..Step::on(
            StepKind::Back,
            node,
            format!(
                "{node} is back with a new boot id within {}, and Ready within another {}",
                brief(timing.back),
                brief(timing.ready)
            ),
            crate::cmd!("kubectl get node {} -o jsonpath='{.status.nodeInfo.bootID}' -w", node),
        )
    }
}

/// Waits until the node has a new boot ID and is Ready.
pub(super) async fn back(job: &Job) -> StepEnding {
    let checkpoint = job.checkpoint();
    let before = checkpoint
        .boot_before
        .clone()
        .ok_or_else(|| Report::new(FailureKind::Unexpected, "the boot id before the reboot is unknown"))?;
    let row = last_known(job).await?;
    let began = now();
    let boot = new_boot(job, &row, &before, began).await?;
    job.note(format!("{} answers with boot {boot} after {}", row.name, clock(now().since(began)))).await;
    let seen = ready(job, &row, &boot, &checkpoint).await?;
    job.save(|checkpoint| checkpoint.returned = seen.ready_since)?;
    let words =
        format!("Ready again after {}, with boot {boot} instead of {before}", clock(now().since(began)));
    Ok(match super::node_check::meanwhile(job, &seen) {
        None => Outcome::Done(words),
        Some(meanwhile) => job.found(&GateId::NodeChanged, format!("{words}; {meanwhile}")).await,
    })
}

/// Polls until the host reports a boot ID other than `before`, and returns it.
async fn new_boot(job: &Job, row: &NodeRow, before: &str, began: Stamp) -> Result<String, Report> {
    let timing = &job.backends().settings.timing;
    loop {
        let deadline = began.plus(timing.back + job.extra());
        let answer = boot_now(job, row).await;
        let passed = clock(now().since(began));
        let text = match &answer {
            Ok(boot) if boot.is_empty() => format!("{} answers without a boot id yet, {passed}", row.name),
            Ok(boot) if boot != before => return Ok(boot.clone()),
            Ok(_) => format!("{} has not rebooted yet, {passed}", row.name),
            Err(error) if error.kind.is_passing() => {
                format!("waiting for {} to answer over SSH, {passed}", row.name)
            }
            // sshd may refuse connections just after boot, and until then another machine may respond at one of the
            // host's addresses. A host key mismatch that persists is fatal.
            Err(error) if error.kind != FailureKind::Identity || now().since(began) < STRANGER => {
                format!("{}: {error}, {passed}", row.name)
            }
            Err(error) => return Err(error.report()),
        };
        if now() >= deadline {
            let words = format!(
                "{} did not come back with a new boot within {}",
                row.name,
                clock(timing.back + job.extra())
            );
            return Err(last_words(job, row, Report::new(FailureKind::Timeout, words).because(text)).await);
        }
        job.progress(Progress { text, deadline: Some(deadline), ..Progress::default() });
        tokio::time::sleep(timing.poll).await;
    }
}

/// Adds the node's last known state and the recovery options to the failure for a node that did not return.
async fn last_words(job: &Job, row: &NodeRow, report: Report) -> Report {
    let node = &row.name;
    let seen = match job.backends().cluster.node(node).await {
        Ok(seen) => {
            let beat = seen
                .heartbeat
                .map(|at| format!(", its kubelet's last heartbeat was {} ago", brief(now().since(at))));
            let same = if seen.boot_id == row.boot_id { "the old boot" } else { "another boot" };
            format!("the API server reports it {:?}, {same}{}", seen.readiness, beat.unwrap_or_default())
        }
        Err(error) => format!("the API was asked: {error}"),
    };
    let mut report = report.because(seen);
    report = match power::words(job).await {
        Some(words) => report.because(words),
        None => report.because("no management controller (BMC) is configured for it: its power is unknown"),
    };
    let service = &job.backends().settings.service;
    let mut ways = vec![
        "Look at the machine's own console (BMC); the node stays cordoned. A retry waits once more"
            .to_owned(),
    ];
    if service.bmc.contains_key(node) {
        ways.push(format!(
            "Cycle its power: {} (:power-cycle {node} in the console), then retry",
            crate::cmd!("pitstop run power-cycle {}", node)
        ));
    }
    ways.push(format!(
        "Or abort, and when it is lost for good replace it: {} (:replace {node} in the console)",
        crate::cmd!("pitstop run replace {}", node)
    ));
    report.hint(ways.join(". "))
}

/// Returns the host's unit states as a message suffix, or an empty string if they are unavailable.
async fn units(job: &Job, row: &NodeRow) -> String {
    let Some(hosts) = &job.backends().hosts else { return String::new() };
    hosts.unit_states(row).await.map_or_else(|_| String::new(), |states| format!(": on its host {states}"))
}

/// Adds the last lines of the kubelet log to `failure`, or the reason that they cannot be read.
async fn kubelet_said(job: &Job, row: &NodeRow, report: Report) -> Report {
    let Some(hosts) = &job.backends().hosts else { return report };
    match hosts.kubelet_log(row).await {
        Ok(lines) if lines.is_empty() => report.because("its kubelet has logged nothing that is kept"),
        Ok(lines) => lines
            .into_iter()
            .fold(report, |report, line| report.because(format!("its kubelet logged: {line}"))),
        Err(error) => report.because(format!("its kubelet's log cannot be read: {}", error.report().line())),
    }
}

/// Polls until the node is Ready with boot ID `boot`, and returns it.
async fn ready(job: &Job, row: &NodeRow, boot: &str, checkpoint: &Checkpoint) -> Result<NodeRow, Report> {
    let timing = &job.backends().settings.timing;
    let began = now();
    loop {
        let deadline = began.plus(timing.ready + job.extra());
        let text = match job.backends().cluster.node(&row.name).await {
            Ok(seen) => {
                super::node_check::same(job, &seen)?;
                match missing(&seen, boot, checkpoint) {
                    None => return Ok(seen),
                    Some(what) if now().since(began) < QUICK => what,
                    Some(what) => format!("{what}{}", units(job, row).await),
                }
            }
            Err(error) if error.kind.is_passing() => {
                format!("the host is back; the API does not answer: {error}")
            }
            Err(error) => return Err(super::node_check::explain(error.into(), &row.name)),
        };
        if now() >= deadline {
            let within = clock(timing.ready + job.extra());
            let words = format!("{} was not Ready within {within} after its host answered", row.name);
            let report = Report::new(FailureKind::Timeout, words).because(text);
            return Err(kubelet_said(job, row, report).await.hint(format!(
                "{}; the node stays cordoned",
                crate::cmd!("ssh {} sudo journalctl -u kubelet -n 50", row.name)
            )));
        }
        job.progress(Progress { text, deadline: Some(deadline), ..Progress::default() });
        tokio::time::sleep(timing.poll).await;
    }
}

/// Returns why the node does not count as returned yet, or `None` if it does.
fn missing(seen: &NodeRow, boot: &str, checkpoint: &Checkpoint) -> Option<String> {
    let name = &seen.name;
    if seen.boot_id != boot {
        return Some(format!("{name}: the kubelet has not reported boot {boot} yet"));
    }
    if !seen.is_ready() {
        return Some(format!("{name} reports the new boot and is not Ready yet"));
    }
    match (checkpoint.heartbeat_before, seen.heartbeat) {
        (Some(before), Some(beat)) if beat <= before => {
            Some(format!("{name} is Ready, but sent no heartbeat since the reboot"))
        }
        _ => None,
    }
}
