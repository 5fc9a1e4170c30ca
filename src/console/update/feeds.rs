//! Applies updates from the API server, etcd and other data sources to the model, and logs notable changes.

use super::{away, rolling_updates};
use crate::console::model::{ClusterData, Lists, Model, Pane};
use crate::console::msg::{Effect, UnfinishedRun};
use crate::console::rolling_update::Watch;
use crate::domain::access::AccessReview;
use crate::domain::etcd::EtcdView;
use crate::domain::feed::{Delta, KeptTable, Liveness, Observation, Source};
use crate::domain::ids::{Generation, NodeName, RunId};
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::node::{NodeRow, Readiness};
use crate::domain::open_change::OpenChange;
use crate::domain::plan::StepKind;
use crate::domain::report::Report;
use crate::domain::run::RunView;
use crate::domain::time::Stamp;

/// Handles a new connection.
///
/// Data for the same context is kept, with its age, until the new connection replaces it. Data for another context is
/// discarded.
pub(super) fn joined(model: &mut Model, generation: Generation, context: String) -> Vec<Effect> {
    if generation <= model.known.generation {
        return Vec::new();
    }
    if context != model.setup.policy.context {
        let unfinished = std::mem::take(&mut model.known.unfinished);
        model.known = ClusterData { unfinished, ..ClusterData::default() };
        model.watch = Watch::default();
        leave(model);
    }
    model.known.generation = generation;
    model.known.is_joined = true;
    model.known.cluster.forget_trouble();
    model.known.asked.clear();
    for source in [Source::Api, Source::Etcd, Source::Ssh] {
        model.known.sources.insert(source, Liveness::Connecting);
    }
    say(model, Level::Info, None, format!("context {context}"));
    model.setup.policy.context.clone_from(&context);
    away::come_back(model);
    sort_unfinished(model);
    if model.watch.rolling_update.seen().is_none() {
        vec![Effect::RecallRollingUpdate(context)]
    } else {
        Vec::new()
    }
}

/// Clears the state that belongs to the previous cluster. Its active runs continue in the background, and finished ones
/// remain in their journals.
fn leave(model: &mut Model) {
    away::leave(model);
    model.open = None;
    model.closed = None;
    model.held.clear();
    model.moved.clear();
    model.analyses.clear();
    model.inspected = None;
    model.dialogs.clear();
    model.lists = Lists { rolling_update: model.lists.rolling_update.clone(), ..Lists::default() };
    model.lists.rolling_update.selected = None;
    if matches!(model.focus, Pane::Run | Pane::RollingUpdate) {
        model.focus = Pane::Nodes;
    }
}

/// Applies a watch observation to the model. If another process's run holds the lock, returns an effect to follow it.
pub(super) fn seen(model: &mut Model, seen: Observation) -> Vec<Effect> {
    model.watch.is_news |= rolling_updates::may_matter(model, &seen);
    model.known.rollouts.see(&seen);
    match seen {
        Observation::Nodes(delta) => nodes(model, delta),
        Observation::Event(line) => model.log.push(line),
        Observation::Version(version) => model.known.version = Some(version),
        Observation::Liveness(liveness) => {
            model.known.cluster.see(Observation::Liveness(liveness.clone()));
            return source(model, Source::Api, liveness);
        }
        Observation::Lock(lock) => {
            let run = lock.as_ref().and_then(|lock| lock.run.clone());
            model.known.cluster.see(Observation::Lock(lock));
            let is_theirs = |run: &RunId| model.runs.iter().all(|known| known.id != *run);
            return run.filter(is_theirs).map(Effect::Follow).into_iter().collect();
        }
        seen => {
            let is_of_pods = matches!(seen, Observation::Pods(_));
            model.known.cluster.see(seen);
            if is_of_pods {
                model.moved.values_mut().for_each(|moved| moved.is_old = true);
            }
        }
    }
    Vec::new()
}

/// Logs the progress of rollouts in `kube-system`. They are warnings while one of this console's runs is active, unless
/// it is an upgrade, which causes them.
pub(super) fn rollouts(model: &mut Model) {
    let lines = model.known.rollouts.look(model.now, model.known.cluster.pods());
    let is_upgrade = |run: &RunView| run.steps.iter().any(|view| view.step.kind == StepKind::Versions);
    let is_beside = model.live_runs().any(|run| !is_upgrade(run));
    let level = if is_beside { Level::Warn } else { Level::Info };
    for line in lines {
        say(model, level, None, line);
    }
}

fn nodes(model: &mut Model, delta: Delta<NodeRow>) {
    let is_first = !model.known.cluster.has(KeptTable::Nodes);
    model.known.cluster.is_listed(KeptTable::Nodes);
    match delta {
        Delta::Reset(rows) => {
            let mut before = std::mem::take(&mut model.known.cluster.nodes);
            for row in rows {
                let old = before.remove(&row.name);
                arrived(model, old.as_deref(), row, is_first);
            }
            for name in before.keys() {
                removed(model, name.clone());
            }
        }
        Delta::Upsert(row) => {
            let old = model.known.cluster.nodes.remove(&row.name);
            arrived(model, old.as_deref(), row, false);
        }
        Delta::Remove(row) => {
            model.known.cluster.nodes.remove(&row.name);
            removed(model, row.name);
        }
    }
}

fn arrived(model: &mut Model, old: Option<&NodeRow>, mut row: NodeRow, is_first: bool) {
    let name = row.name.clone();
    match old.filter(|old| old.uid == row.uid) {
        Some(old) => {
            keep_boot(old, &mut row, model.now);
            for (level, text) in changes(old, &row) {
                say(model, level, Some(name.clone()), text);
            }
        }
        None if is_first => {}
        None => say(model, Level::Info, Some(name.clone()), format!("{name} joined the cluster")),
    }
    model.known.cluster.put_node(row);
}

fn removed(model: &mut Model, name: NodeName) {
    model.lists.nodes.marked.remove(&name);
    let text = format!("{name} was removed from the cluster");
    say(model, Level::Warn, Some(name), text);
}

/// Keeps the boot time across updates and sets it when the boot ID changes, because the API does not report when a node
/// booted.
fn keep_boot(old: &NodeRow, row: &mut NodeRow, now: Stamp) {
    if old.boot_id == row.boot_id {
        row.booted = row.booted.or(old.booted);
    } else if !old.boot_id.is_empty() {
        row.booted = row.booted.or(Some(now));
    }
}

fn changes(old: &NodeRow, row: &NodeRow) -> Vec<(Level, String)> {
    let name = &row.name;
    let mut lines = Vec::new();
    if old.cordoned != row.cordoned {
        let by = row.cordon.as_ref().map(|note| format!(" by {}", note.holder)).unwrap_or_default();
        let text = if row.cordoned {
            format!("{name} was cordoned{by}")
        } else {
            format!("{name} is schedulable again")
        };
        lines.push((Level::Info, text));
    }
    if !old.boot_id.is_empty() && old.boot_id != row.boot_id {
        lines.push((Level::Info, format!("{name} rebooted: boot id {}", row.boot_id)));
    }
    if old.readiness != row.readiness {
        let (level, word) = match row.readiness {
            Readiness::Ready => (Level::Info, "is Ready"),
            Readiness::NotReady => (Level::Warn, "is NotReady"),
            Readiness::Unknown => (Level::Warn, "stopped reporting"),
        };
        lines.push((level, format!("{name} {word}")));
    }
    for pressure in row.pressure.iter().filter(|kind| !old.pressure.contains(*kind)) {
        lines.push((Level::Warn, format!("{name} is under pressure: {pressure}")));
    }
    lines
}

/// Stores the result of an etcd poll and logs changes of leader or fault tolerance.
pub(super) fn etcd(model: &mut Model, view: EtcdView) -> Vec<Effect> {
    let leader = |view: &EtcdView| view.leader().map(|member| member.id);
    let margin = |view: &EtcdView| -> Vec<_> {
        view.clusters().map(|cluster| cluster.quorum().map(crate::domain::etcd::Quorum::margin)).collect()
    };
    let mut lines = Vec::new();
    if let Some(quorum) = view.quorum().filter(|_| !view.is_silent()) {
        model.known.heard = Some((quorum, view.at));
    }
    if let Some(old) = &model.known.cluster.etcd {
        if let (Some(before), Some(now)) = (leader(old), view.leader())
            && before != now.id
        {
            lines.push((Level::Info, format!("etcd: {} leads now", now.name)));
        }
        let (before, after) = (margin(old), margin(&view));
        if old.quorum().is_some()
            && let Some(quorum) = view.quorum()
            && before != after
            // `update_liveness` already logs when etcd becomes unreachable or recovers.
            && !(old.is_silent() || view.is_silent())
        {
            let is_worse = before.iter().zip(&after).any(|(before, after)| after < before);
            let level = if is_worse { Level::Warn } else { Level::Info };
            lines.push((level, view.words().unwrap_or_else(|| quorum.words())));
        }
    }
    model.known.cluster.etcd = Some(view);
    for (level, text) in lines {
        say(model, level, None, text);
    }
    Vec::new()
}

/// Stores the results of the access reviews and logs the missing RBAC rules when they change.
pub(super) fn access(model: &mut Model, answers: Vec<AccessReview>) -> Vec<Effect> {
    let mut missing: Vec<String> = answers.iter().filter_map(|(_, answer)| answer.clone()).collect();
    missing.dedup();
    if !missing.is_empty() && answers != model.known.access {
        say(model, Level::Warn, None, format!("not allowed here: {}", missing.join("; ")));
    }
    model.known.access = answers;
    Vec::new()
}

/// Stores the liveness of a source and logs when it fails or recovers.
pub(super) fn source(model: &mut Model, source: Source, liveness: Liveness) -> Vec<Effect> {
    let name = match source {
        Source::Api => "API server",
        Source::Etcd => "etcd",
        Source::Ssh => "SSH",
    };
    let line = match (model.known.sources.get(&source), &liveness) {
        (Some(Liveness::Failing { report: old, .. }), Liveness::Failing { report, .. })
            if old.kind == report.kind =>
        {
            None
        }
        (_, Liveness::Failing { report, .. }) => Some((Level::Error, report.line())),
        (Some(Liveness::Failing { report, .. }), Liveness::Live(_)) => {
            let away: Vec<&str> = match source {
                Source::Ssh => model.known.away.keys().map(NodeName::as_str).collect(),
                Source::Api | Source::Etcd => Vec::new(),
            };
            let told = report.line();
            match &away[..] {
                [] => Some((Level::Info, "answers again".to_owned())),
                // The logged failure was about this host, so there is nothing new to report.
                [one] if told.contains(one) => None,
                away => Some((Level::Warn, format!("works, except to {}", away.join(", ")))),
            }
        }
        (Some(Liveness::Absent(old)), Liveness::Absent(why)) if old == why => None,
        (_, Liveness::Absent(why)) => Some((Level::Info, why.clone())),
        _ => None,
    };
    if let Some((level, text)) = line {
        say(model, level, None, format!("{name}: {text}"));
    }
    model.known.sources.insert(source, liveness);
    if !model.known.is_joined {
        // Without a cluster there are no etcd members or hosts to query.
        for other in [Source::Etcd, Source::Ssh] {
            model.known.sources.insert(other, Liveness::Absent("no cluster yet".to_owned()));
        }
    }
    Vec::new()
}

/// Adds and logs runs that earlier processes left unfinished.
pub(super) fn unfinished(model: &mut Model, mut unfinished: Vec<UnfinishedRun>) -> Vec<Effect> {
    for earlier_run in &unfinished {
        say(
            model,
            Level::Warn,
            None,
            format!(
                "interrupted run: {}: {}; left: {}",
                earlier_run.run,
                earlier_run.words,
                earlier_run.left.join("; ")
            ),
        );
    }
    // Runs from other machines arrive after connecting, when the user may already be typing, so they raise no alert.
    model.is_calling |= !model.known.is_joined && !unfinished.is_empty();
    let is_new = |known: &UnfinishedRun| unfinished.iter().all(|one| one.run != known.run);
    let known = std::mem::take(&mut model.known.unfinished).into_iter().filter(is_new).collect::<Vec<_>>();
    unfinished.extend(known);
    model.known.unfinished = unfinished;
    sort_unfinished(model);
    Vec::new()
}

fn sort_unfinished(model: &mut Model) {
    let here = &model.setup.policy.context;
    model.known.unfinished.sort_by_key(|earlier_run| earlier_run.context != *here);
}

/// Stores the verified state of an unfinished run's leftover changes. The journal only records their state at the time.
pub(super) fn stands(model: &mut Model, run: &RunId, left: Vec<OpenChange>) -> Vec<Effect> {
    let Some(earlier_run) = model.known.unfinished.iter_mut().find(|earlier_run| earlier_run.run == *run)
    else {
        return Vec::new();
    };
    if earlier_run.now == left {
        return Vec::new();
    }
    let known = left.iter().filter(|one| one.now.is_some());
    let lines: Vec<String> = known.map(OpenChange::line).collect();
    earlier_run.now = left;
    model.is_calling &= model.known.unfinished.iter().any(|earlier_run| !earlier_run.is_put_back());
    if !lines.is_empty() {
        say(model, Level::Info, None, format!("what {run} left: {}", lines.join("; ")));
    }
    Vec::new()
}

/// Reports where a recording was saved, or why saving failed.
pub(super) fn recorded(model: &mut Model, written: Result<(String, usize), Report>) -> Vec<Effect> {
    let (level, text) = match written {
        Ok((path, messages)) => (
            Level::Info,
            format!(
                "recorded {messages} messages; play them with: {}",
                crate::cmd!("pitstop replay {}", path)
            ),
        ),
        Err(report) => (Level::Error, format!("no recording: {}", report.line())),
    };
    super::flash(model, level, text.clone());
    say(model, level, None, text);
    Vec::new()
}

/// Appends a system message to the log.
pub(super) fn say(model: &mut Model, level: Level, node: Option<NodeName>, text: String) {
    let at = model.now;
    model.log.push(LogLine { at, level, origin: Origin::System, op: None, node, text });
}
