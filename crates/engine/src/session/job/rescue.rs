//! Returns the nodes of a run to service from the watchdog's pod, because the run's Job starts no successor.

use super::wrap_up;
use crate::session::{Attendant, publisher};
use crate::setup::settings::Backends;
use crate::store::journal::Record;
use crate::store::remote_runs;
use pitstop_domain::base::text::join;
use pitstop_domain::run::policy::WrapUp;
use pitstop_domain::{Failure, Kind, NodeName, NodeRow, Policy, RollAction, RunId, RunState, RunView};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long a rescue may take. With the wait for the lock, it ends before the watchdog's next pod replaces
/// this one.
const TIME_LIMIT: Duration = Duration::from_secs(150);
const HANDOVER_GRACE: Duration = Duration::from_secs(20);
/// How often watchdogs take up one run. Each attempt is notified.
const MAX_ATTEMPTS: usize = 3;

/// The result of a rescue.
pub(super) struct Rescue {
    /// The state of the nodes that the run had cordoned.
    pub summary: String,
    /// Whether the run is complete or undone.
    pub is_over: bool,
}

/// Wraps up `run` without ending it. Returns `None` if it has no node that could return now, or if its lock
/// is still renewed.
pub(super) async fn rescue(
    backends: &Backends,
    policy: &Policy,
    run: &RunId,
) -> Result<Option<Rescue>, Failure> {
    let Some(runner) = &backends.settings.runner else { return Ok(None) };
    let Some(record) = remote_runs::find(backends, run.as_str()).await?.filter(may_be_rescued) else {
        return Ok(None);
    };
    let cordoned = list_cordoned(backends, record.view.as_ref()).await?;
    if !cordoned.iter().any(|row| row.is_ready() && !row.is_reboot_pending) {
        return Ok(None);
    }
    let Some(record) = wrap_up::claim(backends, &record, drop).await?.filter(may_be_rescued) else {
        return Ok(None);
    };
    let begun = wrap_up::begin(backends, policy, &record, WrapUp { ends_run: false, may_resend: false });
    let Some(run) = Box::pin(begun).await? else { return Ok(None) };

    // Without patience, the run ends at its first stop.
    let mut attendant = Attendant::new(publisher::publish(backends, run), runner.attendance());
    let deadline = Instant::now() + TIME_LIMIT;
    loop {
        tokio::select! {
            biased;
            () = sleep_until(deadline), if !attendant.is_leaving() => attendant.hand_over(HANDOVER_GRACE),
            event = attendant.next_event() => if event.is_none() { break },
        }
    }

    let view = attendant.view();
    let is_over = view.is_some_and(|view| matches!(view.state, RunState::Done | RunState::Aborted));
    let rows = backends.cluster.list_node_objects().await.unwrap_or_default();
    let describe = |node: &NodeName| match rows.iter().find(|row| row.name == *node) {
        Some(row) if row.cordoned => format!("{node} is still cordoned"),
        Some(_) => format!("the watchdog has returned {node} to service"),
        None => format!("the state of {node} is unknown"),
    };
    let mut summary = join(cordoned.iter().map(|row| describe(&row.name)), "; ");
    summary.extend(view.and_then(RunView::describe_failure).map(|failure| format!(" ({failure})")));
    Ok(Some(Rescue { summary, is_over }))
}

/// Returns whether a Job has left a run that is meant to return its nodes.
fn may_be_rescued(record: &Record) -> bool {
    let request = record.request();
    let returns_nodes = match &request.roll {
        Some(roll) => roll.action != RollAction::DrainOnly,
        None => request.kind == Kind::Reboot,
    };
    returns_nodes
        && record.last_header().job.is_some()
        && record.later_headers.iter().filter(|header| header.wraps_up).count() < MAX_ATTEMPTS
        && record.view.as_ref().is_some_and(|view| view.paused_by.is_none())
}

async fn list_cordoned(backends: &Backends, view: Option<&RunView>) -> Result<Vec<NodeRow>, Failure> {
    let runs = view.map(RunView::run_ids).unwrap_or_default();
    let mut rows = backends.cluster.list_node_objects().await?;
    rows.retain(|row| {
        row.cordon.as_ref().and_then(|note| note.run.as_ref()).is_some_and(|run| runs.contains(run))
    });
    Ok(rows)
}
