//! Requests a reboot exactly once and waits for the host to go down.

use super::patch::log;
use super::presence::{boot_now, is_by_host};
use super::reboot_check;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::host::{Hosts, RebootAnswer};
use crate::backend::local;
use crate::domain::change::Change;
use crate::domain::guard::{AWAY, is_outage};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress};
use crate::domain::time::{Stamp, brief, clock};
use crate::engine::facts::PlanInput;
use crate::engine::job::{Job, StepEnding};
use crate::engine::service::RebootMethod;
use crate::engine::settings::Settings;
use std::time::Duration;
use tokio::sync::mpsc;

/// How long a shutdown can be blocked before systemd forces the reboot (`JobTimeoutSec` of `reboot.target`).
const HELD: Duration = Duration::from_mins(32);

/// Plans the step that requests the reboot of `node`.
pub(in crate::engine) fn plan(node: &NodeName, facts: &PlanInput) -> Step {
    let (settings, service) = (&facts.settings, &facts.settings.service);
    let outage =
        if is_outage(node, &facts.cluster) { format!(". Until it is back {AWAY}") } else { String::new() };
    let what = match &service.executor {
        RebootMethod::Ssh => format!("ask the host of {node} to reboot, once"),
        RebootMethod::Command(argv) => {
            format!("have {node} rebooted by {}, once", argv.first().map_or("", String::as_str))
        }
        RebootMethod::Manual => {
            format!("reboot {node} by hand, now or after the confirmation; its boot id proves it")
        }
    };
    // Allow time to wait out an earlier request with an unknown result before sending another.
    let timeout = SHORT
        + settings.timing.gone
        + if service.executor == RebootMethod::Ssh { Duration::ZERO } else { service.command_limit };
    Step {
        timeout,
        undo: Some("cannot be undone".to_owned()),
        ..Step::on(StepKind::Reboot, node, what + &outage, service.executor.words(node, facts.address(node)))
    }
}

/// Plans the step that waits for `node` to go down.
pub(in crate::engine) fn plan_down(node: &NodeName, settings: &Settings) -> Step {
    let timing = &settings.timing;
    // Allow extra time for the user to reach the machine.
    let by_hand = settings.service.executor == RebootMethod::Manual;
    let timeout = if by_hand { timing.gone + timing.back } else { timing.gone };
    Step {
        timeout,
        may_skip: true,
        ..Step::on(
            StepKind::Down,
            node,
            format!("{node} stops answering within {} (or has a new boot id already)", brief(timeout)),
            crate::cmd!("ssh {} cat /proc/sys/kernel/random/boot_id", node),
        )
    }
}

/// Returns the SSH backend, or fails if SSH is not configured.
pub(super) fn hosts(job: &Job) -> Result<&Hosts, Report> {
    job.backends().hosts.as_ref().ok_or_else(|| {
        Report::new(FailureKind::Local, "the host cannot be reached: SSH is not configured")
            .hint("see [cluster.X.ssh] in the configuration")
    })
}

/// Requests the reboot.
///
/// The boot ID is read immediately beforehand, and stale checks are rerun. If an earlier request was sent and the boot
/// ID has changed, the host has rebooted and gets no second request, whatever the response was. The same applies to a
/// host that was rebooted externally since the run started.
pub(super) async fn reboot(job: &Job) -> StepEnding {
    let executor = job.backends().settings.service.executor.clone();
    if executor == RebootMethod::Ssh {
        hosts(job)?;
    }
    if let Some(words) = reboot_check::by_request(job).await? {
        return Ok(Outcome::Done(words));
    }
    let row = read_node(job).await?;
    let boot = job.patiently("reading the boot id", || boot_now(job, &row)).await?;
    if let Some(ending) = reboot_check::since_the_start(job, &row, &boot).await? {
        return Ok(ending);
    }
    if !row.boot_id.is_empty() && row.boot_id != boot {
        return Err(Report::new(
            FailureKind::Identity,
            format!(
                "the host says boot {boot}, the node {} says {}: not the same machine",
                row.name, row.boot_id
            ),
        ));
    }
    super::recheck::still_open(job).await?;
    // The check results may be 15s old, so read the node again.
    super::node_check::look(job).await?;
    let (before, heartbeat, seen) = (boot.clone(), row.heartbeat, row.clone());
    let change = Change::Reboot(row.name.clone());
    let go = job.begin_irreversible(&change, |checkpoint| {
        checkpoint.node = Some(seen);
        checkpoint.boot_before = Some(before);
        checkpoint.heartbeat_before = heartbeat;
        checkpoint.reboot_requested = Some(now());
    });
    let answer = ask(job, &executor, &row, go).await;
    job.answered(&change, &answer);
    requested(job, &executor, answer, &row, &boot).await
}

/// Converts the response to a reboot request into the step's result.
async fn requested(
    job: &Job,
    executor: &RebootMethod,
    answer: Result<RebootAnswer, Error>,
    row: &NodeRow,
    boot: &str,
) -> StepEnding {
    match answer {
        Ok(_) if *executor == RebootMethod::Manual => {
            let words = format!("reboot {} now, by hand (it was in boot {boot})", row.name);
            job.warn(words.clone()).await;
            Ok(Outcome::Done(words))
        }
        Ok(RebootAnswer::Requested { status: Some(_) }) => {
            Ok(Outcome::Done(format!("{} accepted the reboot (boot {boot})", row.name)))
        }
        Ok(RebootAnswer::Requested { status: None }) => {
            Ok(Outcome::Done(format!("{} cut the connection after the request (boot {boot})", row.name)))
        }
        // failed before the request was sent
        Err(error) if job.checkpoint().reboot_requested.is_none() => Err(error.into()),
        Err(error) if error.kind.is_passing() => Err(refused(error)),
        // A failed command may still have sent the request, for example if the connection dropped afterwards.
        Err(error) if matches!(executor, RebootMethod::Command(_)) && error.kind == FailureKind::Refused => {
            Err(Report::from(error).hint("the request may have arrived. A retry checks the boot id first"))
        }
        Err(error) => {
            // The request was definitely rejected, so no reboot is pending.
            job.save(|checkpoint| checkpoint.reboot_requested = None)?;
            Err(refused(error))
        }
    }
}

/// Sends the reboot request with the configured method. Nothing is sent until `before_send` succeeds.
async fn ask(
    job: &Job,
    executor: &RebootMethod,
    row: &NodeRow,
    go: impl Future<Output = Result<(), Error>> + Send,
) -> Result<RebootAnswer, Error> {
    match executor {
        RebootMethod::Ssh => hosts(job)?.reboot(row, job.permit(), go).await,
        RebootMethod::Manual => {
            job.permit().check(&Change::Reboot(row.name.clone()))?;
            go.await.map(|()| RebootAnswer::Requested { status: None })
        }
        RebootMethod::Command(template) => {
            job.permit().check(&Change::Reboot(row.name.clone()))?;
            let argv = local::fill(template, row.name.as_str(), row.address.as_deref())?;
            go.await?;
            let (tell, told) = mpsc::channel(64);
            let limit = job.backends().settings.service.command_limit;
            let (status, (_, last)) =
                futures::join!(local::run(&argv, || limit + job.extra(), tell), log(job, told));
            match status? {
                0 => Ok(RebootAnswer::Requested { status: Some(0) }),
                status => Err(Error::new(
                    FailureKind::Refused,
                    "reboot",
                    row.name.as_str(),
                    format!("{} ended with status {status}", argv[0]),
                )
                .because(last)),
            }
        }
    }
}

/// Fetches the step's node, retrying transient errors.
pub(super) async fn read_node(job: &Job) -> Result<NodeRow, Report> {
    let node = job.node()?;
    job.patiently("reading the node", || job.backends().cluster.node(node)).await
}

/// Converts a failed request into a failure. After a transient error, the request may still have arrived.
fn refused(error: Error) -> Report {
    if error.kind.is_passing() {
        return Report::from(error).hint("the request may have arrived. A retry checks the boot id first");
    }
    error.into()
}

/// Polls until the host stops responding or reports a new boot ID.
pub(super) async fn down(job: &Job) -> StepEnding {
    let checkpoint = job.checkpoint();
    let before = checkpoint.boot_before.unwrap_or_default();
    let row = last_known(job).await?;
    let began = now();
    loop {
        if let Some(ending) = by_its_kubelet(job, &row, began).await {
            return Ok(ending);
        }
        match boot_now(job, &row).await {
            Ok(boot) if boot != before => {
                return Ok(Outcome::Done(format!("{} runs boot {boot} already", row.name)));
            }
            Ok(_) => still_there(job, &row, now().since(began)).await,
            // Without SSH, this error comes from the API server and does not show that the node is down.
            Err(error) if error.kind.is_passing() && is_by_host(job) => {
                return Ok(Outcome::Done(format!(
                    "{} stopped answering after {}",
                    row.name,
                    brief(now().since(began))
                )));
            }
            // A different host key means a different host.
            Err(error) if error.kind == FailureKind::Identity => return Err(error.into()),
            // A host that is shutting down refuses logins for a while (`pam_nologin`).
            Err(error) => {
                let passed = clock(now().since(began));
                let text = match error.kind {
                    FailureKind::Unauthorized | FailureKind::Forbidden => {
                        format!("{} refuses logins: going down, {passed}", row.name)
                    }
                    _ => format!("{}: {error}, {passed}", row.name),
                };
                job.progress(Progress { text, ..Progress::default() });
            }
        }
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// Reports what is delaying the shutdown and extends the step's deadline.
///
/// A visibly blocked shutdown gets until systemd forces the reboot. Otherwise the timeout is tripled, because not every
/// cause of delay is visible.
async fn still_there(job: &Job, row: &NodeRow, passed: Duration) {
    let name = &row.name;
    let is_by_hand = job.backends().settings.service.executor == RebootMethod::Manual;
    let waits = match &job.backends().hosts {
        Some(hosts) if !is_by_hand => hosts.held_by(row).await.ok().flatten(),
        _ => None,
    };
    let at = clock(passed);
    job.say(match &waits {
        Some(waits) => format!("{name} is going down, {at}: {waits}"),
        None if is_by_hand => format!("reboot {name} now, by hand: it has not rebooted yet, {at}"),
        None => format!("{name} has not rebooted yet, {at}"),
    });
    if !is_by_hand {
        job.allow(if waits.is_some() { HELD } else { job.step.timeout * 3 });
    }
}

/// Detects the shutdown without SSH by the node becoming NotReady. Returns `None` to keep polling.
///
/// A reboot shorter than the kubelet's grace period is never observed this way. The step is then skipped, and the next
/// one waits for the node's return.
async fn by_its_kubelet(job: &Job, row: &NodeRow, began: Stamp) -> Option<Outcome> {
    if is_by_host(job) {
        return None;
    }
    let (passed, timing) = (now().since(began), &job.backends().settings.timing);
    match job.backends().cluster.node(&row.name).await {
        Ok(node) if !node.is_ready() => {
            Some(Outcome::Done(format!("{} is not Ready any more, after {}", row.name, brief(passed))))
        }
        _ if passed + timing.poll * 3 >= job.step.timeout => {
            let words = format!(
                "{} was not seen going down, as there is no SSH: the next step waits for its return",
                row.name
            );
            Some(Outcome::needless(words))
        }
        _ => None,
    }
}

/// Returns the node as recorded before the reboot, since the API may now be unavailable. Fetches it if none was
/// recorded.
pub(super) async fn last_known(job: &Job) -> Result<NodeRow, Report> {
    match job.checkpoint().node {
        Some(row) => Ok(row),
        None => read_node(job).await,
    }
}
