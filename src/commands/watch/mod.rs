//! `pitstop watch`: follows a rolling update driven by any tool until it ends. Without `--resolve`, it changes
//! nothing.
//!
//! The text is a status line and the result, and with `--verbose` the timeline too.
//!
//! With `-o json`, each line is an object with `event` and `at` (milliseconds since the Unix epoch). The
//! events are:
//!
//! - A timeline event, named as in `Event`, with `text` and, if it concerns one, `node`.
//! - `status`: `verdict` and the fields of `WatchStatus`, whenever they change.
//! - `probes`: `probes` and a `moment` of `baseline`, `now` (every ten seconds and on a changed verdict) or
//!   `end`.
//! - `waiting`, with `text`: no roll has started yet. The text lists the nodes that are cordoned or being
//!   drained.
//! - `unreachable` and `reachable`, with `text`: the API server stopped or resumed responding.
//! - `already_down`, with `text`: an application has no Ready pod at the start.
//! - `workload`, with `text`: the progress of a rollout in `kube-system`.
//! - `suggestion`, with `text`: a longer pause between nodes or a remedy may help.
//! - `components`, with `text`: some components are incomplete at the end.
//! - `covered`: what `--resolve` was confirmed for, with the fields of `AssistanceOffer`.
//! - `leftover`, with `text`: a remedy has left an edit in effect.
//! - `account`: the last line, with `verdict` and the fields of `WatchReport`. Node durations are in seconds.

mod ending;
mod probes;
mod resolving;
mod selection;
mod status_line;
mod watcher;

pub use resolving::Resolving;
pub use selection::NodeSelection;

use super::connect;
use crate::backend::Cluster;
use crate::backend::clock::{self, now};
use crate::backend::kube::observe;
use crate::cli::{GlobalFlags, Output, StartTime};
use crate::domain::observe::watched_update::WatchArgs;
use crate::domain::{Actor, Confirmation, Exit, Failure, Generation};
use crate::engine::session::assistant;
use crate::engine::{Backends, survey};
use crate::output::{Format, is_stdout_closed};
use crate::setup::Environment;
use crate::signals::Signals;
use probes::Probes;
use resolving::Errands;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use watcher::Watcher;

const TICK: Duration = Duration::from_secs(1);
const ACTOR_POLL_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct WatchFlags {
    pub selector: Option<String>,
    pub to_version: Option<String>,
    pub since: Option<StartTime>,
    pub baseline: Option<PathBuf>,
    pub resolve: bool,
    pub yes: bool,
    pub output: Output,
}

/// Implements `pitstop watch`.
pub(super) async fn execute(global: &GlobalFlags, flags: WatchFlags) -> Result<Exit, Failure> {
    let WatchFlags { selector, to_version, since, baseline, resolve, yes, output } = flags;
    let selection = NodeSelection::parse(selector)?;
    let environment = Environment::new(global)?;
    let backends = connect(&environment).await?;
    if matches!(since, Some(StartTime::Ago(_))) {
        // The first response corrects the clock. The watch reports an API server that is unreachable.
        let _ = backends.cluster.server_time().await;
    }
    let since = since.map(|since| match since {
        StartTime::At(at) => at,
        StartTime::Ago(duration) => clock::ago(duration),
    });
    let watch_args = crate::domain::observe::watched_update::WatchArgs { to_version, since };
    let detail = match Format::from(output) {
        Format::Json => Detail::Json,
        Format::Text if global.verbose => Detail::Timeline,
        Format::Text => Detail::Status,
    };
    let mut resolving = None;
    if resolve {
        let policy = environment.policy(&backends.cluster);
        let flag = yes.then(|| Confirmation::Flag { context: global.context.clone() });
        resolving =
            Some(Box::pin(Resolving::confirm(&backends, policy, selection.as_ref(), flag, detail)).await?);
    }
    Box::pin(watch(&backends, watch_args, selection, baseline, detail, resolving)).await
}

/// What a watch prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Status,
    Timeline,
    Json,
}

impl Detail {
    fn format(self) -> Format {
        if self == Self::Json { Format::Json } else { Format::Text }
    }
}

/// Prints the progress of a rolling update until it ends, a signal arrives or stdout is closed.
pub async fn watch(
    backends: &Backends,
    args: WatchArgs,
    selection: Option<NodeSelection>,
    baseline: Option<PathBuf>,
    detail: Detail,
    resolving: Option<Resolving>,
) -> Result<Exit, Failure> {
    let mut signals = Signals::new()?;
    let probes = Probes::start(&backends.probes, baseline)?;
    let mut watcher = Watcher::new(backends, args, selection, probes, detail);
    let mut errands = Errands::new(backends, resolving, &mut watcher.rolling_update);
    for (_, text) in Box::pin(assistant::find_leftovers(backends)).await {
        watcher.emit("leftover", &text)?;
    }

    let result = Box::pin(follow(backends, &mut watcher, &mut errands, &mut signals)).await;
    let has_left_edits = Box::pin(errands.finish(&mut watcher, &mut signals)).await;
    watcher.save(true);
    if has_left_edits { result.and(Ok(Exit::Findings)) } else { result }
}

async fn follow(
    backends: &Backends,
    watcher: &mut Watcher,
    errands: &mut Errands,
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    let cancel = CancellationToken::new();
    let _cancel_guard = cancel.clone().drop_guard();

    let mut observations = observe(&backends.cluster, Generation(1), cancel.child_token());
    let mut actors = spawn_actor_poller(backends.cluster.clone(), &cancel);
    let mut inspections = tokio::task::JoinSet::new();
    let mut readings = tokio::task::JoinSet::new();
    let mut descriptions = tokio::task::JoinSet::new();
    let mut surveys = tokio::task::JoinSet::new();
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let changed = tokio::select! {
            () = signals.next() => return Ok(Exit::Interrupted),
            Some(news) = errands.next_news() => {
                watcher.rolling_update.apply_errand_news(news, now());
                true
            }
            Some(observation) = observations.recv() => watcher.apply(observation)?,
            Some(detected) = actors.recv() => {
                watcher.cluster.actors = detected;
                true
            }
            Some(inspected) = inspections.join_next() => {
                // After an error, the look-ahead works with what it knows until the next attempt.
                if let Ok(Ok(inspection)) = inspected {
                    watcher.cluster.inspection = crate::domain::Shared::from(inspection);
                }
                true
            }
            Some(Ok(reading)) = readings.join_next() => {
                watcher.rolling_update.apply_reading(&reading);
                false
            }
            Some(Ok(details)) = descriptions.join_next() => {
                watcher.rolling_update.apply_node_details(&details, &watcher.cluster);
                true
            }
            Some(Ok(survey)) = surveys.join_next() => {
                watcher.rolling_update.apply_survey(survey, &watcher.cluster);
                true
            }
            _ = tick.tick() => true,
        };

        if changed && let Some(exit) = watcher.refresh()? {
            return Ok(exit);
        }
        if changed {
            errands.start(watcher.rolling_update.take_due_errands(now(), &watcher.cluster));
        }

        for query in watcher.rolling_update.take_queries(now()) {
            let cluster = backends.cluster.clone();
            readings.spawn(async move { cluster.read_app(query).await });
        }
        if let Some(pods) = watcher.rolling_update.take_due_inspection(now(), &watcher.cluster) {
            let cluster = backends.cluster.clone();
            let all = watcher.cluster.pods().clone();
            inspections.spawn(async move { cluster.inspect_for_forecast(&pods, &all).await });
        }
        if changed && let Some(nodes) = watcher.rolling_update.take_due_nodes(now(), &watcher.cluster) {
            let cluster = backends.cluster.clone();
            descriptions.spawn(async move { cluster.describe_nodes(nodes).await });
        }
        if let Some(request) = watcher.rolling_update.take_due_survey(now(), &watcher.cluster) {
            let cluster = backends.cluster.clone();
            let state = watcher.cluster.clone();
            surveys.spawn(async move { survey::read(&cluster, &state, request).await });
        }
        if is_stdout_closed() {
            return Ok(Exit::Done);
        }
    }
}

/// Spawns a task that polls for tools that are rolling the cluster.
fn spawn_actor_poller(cluster: Cluster, cancel: &CancellationToken) -> mpsc::Receiver<Vec<Actor>> {
    let (tx, rx) = mpsc::channel(1);
    let token = cancel.child_token();
    tokio::spawn(async move {
        let poll = async {
            loop {
                // Read errors reveal nothing about a roll, so ignore them.
                let (detected, _) = cluster.detect_rolling_updates().await;
                if tx.send(detected).await.is_err() {
                    return;
                }
                tokio::time::sleep(ACTOR_POLL_INTERVAL).await;
            }
        };
        token.run_until_cancelled(poll).await;
    });
    rx
}
