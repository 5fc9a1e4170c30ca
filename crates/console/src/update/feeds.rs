//! Applies updates from the API server, etcd and other data sources to the model, and logs notable changes.

use super::msg::{Effect, UnfinishedRun};
use super::{background_runs, detached, watch};
use crate::model::forecasts::NodeForecasts;
use crate::model::watch::UpdateWatch;
use crate::model::{ClusterData, Lists, Model, Pane};
use crate::status::phase::{planned_outage, source_state};
use pitstop_domain::cluster::feed::Absence;
use pitstop_domain::run::access::AccessReview;
use pitstop_domain::{
    Delta, EtcdView, Failure, Generation, LeftoverChange, Level, Liveness, LogLine, NodeName, NodeRow,
    Observation, Origin, Readiness, RunId, RunView, Source, Stamp, StepKind, TableKind,
};

/// Handles a new connection.
///
/// Data for the same context is kept, with its age, until the new connection replaces it. Data for another
/// context is discarded.
pub(super) fn handle_connected(model: &mut Model, generation: Generation, context: String) -> Vec<Effect> {
    if generation <= model.known.generation {
        return Vec::new();
    }

    if context != model.setup.policy.context {
        let unfinished = std::mem::take(&mut model.known.unfinished);
        model.known = ClusterData { unfinished, ..ClusterData::default() };
        model.watch = UpdateWatch::default();
        reset_for_new_context(model);
    }

    model.known.generation = generation;
    model.known.has_kubeconfig = true;
    model.log.opened = model.now;
    model.known.cluster.clear_failures();
    model.known.probed_boots.clear();
    model.known.forecasts = NodeForecasts::default();

    for source in [Source::Api, Source::Etcd, Source::Ssh] {
        model.known.sources.insert(source, Liveness::Connecting);
    }
    push_log(model, Level::Info, None, format!("using context {context}"));
    model.setup.policy.context.clone_from(&context);
    background_runs::reattach(model);
    sort_unfinished(model);
    if model.watch.update.last_observed().is_none() { vec![Effect::LoadUpdate(context)] } else { Vec::new() }
}

/// Clears the state that belongs to the previous cluster. Its active runs continue in the background, and
/// finished ones remain in their journals.
fn reset_for_new_context(model: &mut Model) {
    background_runs::detach(model);
    model.open = None;
    model.stalled_drains.clear();
    model.evicted_pods.clear();
    model.analyses.clear();
    model.inspected = None;
    model.dialogs.clear();
    model.lists = Lists { rolling_update: model.lists.rolling_update.clone(), ..Lists::default() };
    model.lists.rolling_update.selected = None;
    if matches!(model.focus, Pane::Run | Pane::WatchedUpdate) {
        model.focus = Pane::Nodes;
    }
}

/// Applies a watch observation to the model. If another process's run holds the lock, returns an effect to
/// follow it.
pub(super) fn apply_observation(model: &mut Model, observation: Observation) -> Vec<Effect> {
    model.watch.has_pending_changes |= watch::needs_refresh_on_tick(model, &observation);
    model.known.rollouts.observe(&observation);
    match observation {
        Observation::Nodes(delta) => apply_node_delta(model, delta),
        Observation::Event(line) => log_event(model, line),
        Observation::Version(version) => model.known.version = Some(version),
        Observation::Liveness(liveness) => {
            model.known.cluster.observe(Observation::Liveness(liveness.clone()));
            return update_liveness(model, Source::Api, liveness);
        }
        Observation::Lock(lock) => {
            let run = lock.as_ref().and_then(|lock| lock.run.clone());
            let was_left = model
                .known
                .cluster
                .lock
                .as_ref()
                .is_some_and(|old| old.failure_note.is_some() && old.run == run);

            if was_left && lock.as_ref().is_some_and(|lock| lock.failure_note.is_none()) {
                // Another process has resumed the run.
                model.known.unfinished.retain(|entry| Some(&entry.run) != run.as_ref());
                model.shows_unfinished_banner &= !model.known.unfinished.is_empty();
            }

            let acquired = lock.as_ref().and_then(|lock| lock.since);
            model.known.cluster.observe(Observation::Lock(lock));
            if let Some(run) = detached::run_with_lock(model) {
                return detached::attach(model, run).into_iter().collect();
            }

            // A run of this console may have been resumed elsewhere since it ended.
            let has_moved = |own: &RunView| own.ended.is_some() && own.ended < acquired;
            let is_foreign = |run: &RunId| model.runs.iter().all(|own| own.id != *run || has_moved(own));
            return run.filter(is_foreign).map(Effect::Follow).into_iter().collect();
        }
        observation => {
            model.known.cluster.observe(observation);
        }
    }
    Vec::new()
}

/// Logs the progress of rollouts in `kube-system`. They are warnings while one of this console's runs is
/// active, unless it is an upgrade, which causes them.
pub(super) fn log_rollouts(model: &mut Model) {
    let lines = model.known.rollouts.poll(model.now, model.known.cluster.pods());
    let is_upgrade = |run: &RunView| run.steps.iter().any(|view| view.step.kind == StepKind::Versions);
    let is_concurrent = model.live_runs().any(|run| !is_upgrade(run));
    let level = if is_concurrent { Level::Warn } else { Level::Info };
    for line in lines {
        push_log(model, level, None, line);
    }
}

fn apply_node_delta(model: &mut Model, delta: Delta<NodeRow>) {
    let is_initial_list = !model.known.cluster.was_listed(TableKind::Nodes);
    if is_initial_list {
        model.known.cluster.nodes = pitstop_domain::Table::default();
        model.known.saved_nodes.clear();
        model.known.nodes_saved_at = None;
    }

    model.known.cluster.mark_listed(TableKind::Nodes);
    match delta {
        Delta::Reset(rows) => {
            let mut before = std::mem::take(&mut model.known.cluster.nodes);
            for row in rows {
                let old = before.remove(&row.name);
                upsert_node(model, old.as_deref(), row, is_initial_list);
            }
            for name in before.keys() {
                handle_node_removed(model, name.clone());
            }
        }
        Delta::Upsert(row) => {
            // Removing the row would discard every order that is cached for this set of names.
            let old = model.known.cluster.nodes.get_shared(&row.name).cloned();
            upsert_node(model, old.as_deref(), row, false);
        }
        Delta::Remove(row) => {
            model.known.cluster.nodes.remove(&row.name);
            handle_node_removed(model, row.name);
        }
    }
}

fn upsert_node(model: &mut Model, old: Option<&NodeRow>, mut row: NodeRow, is_initial_list: bool) {
    let name = row.name.clone();
    match old.filter(|old| old.uid == row.uid) {
        Some(old) => {
            carry_over_boot_time(old, &mut row, model.now);
            for (level, text) in describe_node_changes(old, &row) {
                push_node_log(model, level, &name, text);
            }
        }
        None if is_initial_list => {}
        None => push_log(model, Level::Info, Some(name.clone()), format!("{name} joined the cluster")),
    }
    model.known.cluster.upsert_node(row);
}

fn handle_node_removed(model: &mut Model, name: NodeName) {
    model.lists.nodes.marked.remove(&name);
    let text = format!("{name} was removed from the cluster");
    push_log(model, Level::Warn, Some(name), text);
}

/// Keeps the boot time across updates and sets it when the boot ID changes, because the API does not report
/// when a node booted.
fn carry_over_boot_time(old: &NodeRow, row: &mut NodeRow, now: Stamp) {
    if old.boot_id == row.boot_id {
        row.booted = row.booted.or(old.booted);
    } else if !old.boot_id.is_empty() {
        row.booted = row.booted.or(Some(now));
    }
}

fn describe_node_changes(old: &NodeRow, row: &NodeRow) -> Vec<(Level, String)> {
    let name = &row.name;
    let mut lines = Vec::new();
    if old.cordoned != row.cordoned {
        let by_holder = row.cordon.as_ref().map(|note| format!(" by {}", note.holder)).unwrap_or_default();
        let text = if row.cordoned {
            format!("{name} was cordoned{by_holder}")
        } else {
            format!("{name} is schedulable again")
        };
        lines.push((Level::Info, text));
    }

    if !old.boot_id.is_empty() && old.boot_id != row.boot_id {
        let boot = pitstop_domain::base::text::short_boot_id(&row.boot_id);
        lines.push((Level::Info, format!("{name} rebooted (boot ID {boot})")));
    }

    if old.readiness != row.readiness {
        let (level, status) = match row.readiness {
            Readiness::Ready => (Level::Info, "is Ready"),
            Readiness::NotReady => (Level::Warn, "is NotReady"),
            Readiness::Unknown => (Level::Warn, "stopped reporting status"),
        };
        lines.push((level, format!("{name} {status}")));
    }

    for pressure in row.pressure.iter().filter(|kind| !old.pressure.contains(*kind)) {
        lines.push((Level::Warn, format!("{name} is under pressure: {pressure}")));
    }
    lines
}

/// Stores the result of an etcd poll and logs changes of leader or fault tolerance.
pub(super) fn apply_etcd_status(model: &mut Model, view: EtcdView) -> Vec<Effect> {
    let leader = |view: &EtcdView| view.leader().map(|member| member.id);
    // A leader steps down some seconds after its peers have failed, and the margin does not change again.
    let margin = |view: &EtcdView| -> Vec<_> {
        view.clusters()
            .map(|cluster| (!cluster.has_lost_quorum(), cluster.quorum().map(|quorum| quorum.margin())))
            .collect()
    };

    let mut lines = Vec::new();
    if let Some(quorum) = view.quorum().filter(|_| !view.is_unreachable()) {
        model.known.last_quorum = Some((quorum, view.at));
    }

    if let Some(old) = &model.known.cluster.etcd {
        if let (Some(before), Some(current)) = (leader(old), view.leader())
            && before != current.id
        {
            lines.push((Level::Info, format!("etcd: {} is the new leader", current.name)));
        }

        let before = margin(old);
        let after = margin(&view);
        if old.quorum().is_some()
            && let Some(quorum) = view.quorum()
            && before != after
            // `update_liveness` already logs when etcd becomes unreachable or recovers.
            && !(old.is_unreachable() || view.is_unreachable())
        {
            let is_worse = before.iter().zip(&after).any(|(before, after)| after < before);
            let is_planned =
                view.all_members().all(|member| member.health.is_healthy() || is_serviced(model, member));
            let level = if is_worse && !is_planned { Level::Warn } else { Level::Info };
            lines.push((level, view.describe_clusters().unwrap_or_else(|| quorum.describe())));
        }
    }

    let mut history = std::mem::take(&mut model.known.etcd_history);
    history.record_handovers(&view, |member| {
        member.node.as_ref().is_some_and(|node| model.run_on(node).is_some()) || is_serviced(model, member)
    });
    history.record(&view, |member| is_serviced(model, member));
    model.known.etcd_history = history;
    model
        .known
        .startups
        .chains
        .retain(|node, chain| !view.member_on(node).is_some_and(|member| chain.is_outdated_by(member)));
    model.known.cluster.etcd = Some(view);

    for (level, text) in lines {
        push_log(model, level, None, text);
    }
    Vec::new()
}

/// Stores the results of the access reviews and logs the missing RBAC rules when they change.
pub(super) fn apply_permissions(model: &mut Model, reviews: Vec<AccessReview>) -> Vec<Effect> {
    let mut missing: Vec<String> =
        reviews.iter().filter_map(|(_, missing_rule)| missing_rule.clone()).collect();
    missing.dedup();
    if !missing.is_empty() && reviews != model.known.access {
        push_log(model, Level::Warn, None, format!("missing RBAC permissions: {}", missing.join("; ")));
    }
    model.known.access = reviews;
    Vec::new()
}

/// Stores the liveness of a source and logs when it fails or recovers.
pub(super) fn update_liveness(model: &mut Model, source: Source, liveness: Liveness) -> Vec<Effect> {
    let name = match source {
        Source::Api => "API server",
        Source::Etcd => "etcd",
        Source::Ssh => "SSH",
    };

    let line = match (model.known.sources.get(&source), &liveness) {
        (Some(Liveness::Failing { report: old, .. }), Liveness::Failing { report: failure, .. })
            if old.kind == failure.kind =>
        {
            None
        }
        (_, Liveness::Failing { report: failure, .. }) => Some((Level::Error, failure.to_line())),
        (Some(Liveness::Failing { report: failure, .. }), Liveness::Live(_)) => {
            let unreachable: Vec<&str> = match source {
                Source::Ssh => model.known.unreachable.keys().map(NodeName::as_str).collect(),
                Source::Api | Source::Etcd => Vec::new(),
            };

            let failure_text = failure.to_line();
            match &unreachable[..] {
                [] => Some((Level::Info, "reachable again".to_owned())),
                // The logged failure was about this host, so there is nothing new to report.
                [host] if failure_text.contains(host) => None,
                unreachable => {
                    Some((Level::Warn, format!("reachable, except for {}", unreachable.join(", "))))
                }
            }
        }
        (Some(Liveness::Absent(old)), Liveness::Absent(reason)) if old == reason => None,
        // That is how the cluster is built, and the etcd pane shows it.
        (_, Liveness::Absent(Absence::EtcdOutside(_) | Absence::OtherDatastore(_))) => None,
        (_, Liveness::Absent(reason)) => Some((Level::Info, reason.as_str().to_owned())),
        _ => None,
    };

    // Once SSH has worked, each host's failure has a line of its own.
    let is_repeat = source == Source::Ssh && !model.known.hosts.is_empty();
    if let Some((level, text)) = line.filter(|_| !is_repeat) {
        let is_planned = source != Source::Ssh
            && model.known.cluster.control_planes().any(|row| planned_outage(model, &row.name).is_some());
        push_log(model, if is_planned { Level::Info } else { level }, None, format!("{name}: {text}"));
    }

    model.known.sources.insert(source, liveness);
    show_saved_nodes(model);
    if !model.known.has_kubeconfig {
        // Without a cluster there are no etcd members or hosts to query.
        for other in [Source::Etcd, Source::Ssh] {
            model.known.sources.insert(other, Liveness::absent("not connected to a cluster"));
        }
    }
    Vec::new()
}

/// Adds and logs runs that earlier processes left unfinished.
pub(super) fn add_unfinished_runs(model: &mut Model, mut unfinished: Vec<UnfinishedRun>) -> Vec<Effect> {
    let is_known = |entry: &UnfinishedRun| model.known.unfinished.iter().any(|known| known.run == entry.run);
    for entry in unfinished.iter().filter(|entry| !is_known(entry)).collect::<Vec<_>>() {
        push_log(
            model,
            Level::Warn,
            None,
            format!(
                "interrupted run {} ({}); remaining changes: {}",
                entry.run,
                entry.description,
                entry.left.join("; ")
            ),
        );
    }

    // Runs from other machines arrive after connecting, when the user may already be typing, so they raise no
    // alert.
    model.shows_unfinished_banner |= !model.known.has_kubeconfig && !unfinished.is_empty();
    // A handover is addressed to this user, so it does.
    model.shows_unfinished_banner |= unfinished.iter().any(|entry| entry.handed_over);

    let is_new = |existing: &UnfinishedRun| unfinished.iter().all(|added| added.run != existing.run);
    let existing = std::mem::take(&mut model.known.unfinished).into_iter().filter(is_new).collect::<Vec<_>>();
    unfinished.extend(existing);
    model.known.unfinished = unfinished;
    sort_unfinished(model);
    Vec::new()
}

fn sort_unfinished(model: &mut Model) {
    let context = &model.setup.policy.context;
    model.known.unfinished.sort_by_key(|entry| entry.context != *context);
}

/// Stores the verified state of an unfinished run's leftover changes. The journal only records their state at
/// the time.
pub(super) fn apply_leftovers(model: &mut Model, run: &RunId, leftovers: Vec<LeftoverChange>) -> Vec<Effect> {
    // A later run has taken over all of them.
    if leftovers.is_empty() {
        model.known.unfinished.retain(|entry| entry.run != *run);
        model.unfinished_at = 0;
        model.shows_unfinished_banner &= !model.known.unfinished.is_empty();
    }

    let Some(entry) = model.known.unfinished.iter_mut().find(|entry| entry.run == *run) else {
        return Vec::new();
    };
    if entry.now == leftovers {
        return Vec::new();
    }

    let verified = leftovers.iter().filter(|leftover| leftover.now.is_some());
    let lines: Vec<String> = verified.map(LeftoverChange::line).collect();
    entry.now = leftovers;
    model.shows_unfinished_banner &= model.known.unfinished.iter().any(|entry| !entry.is_reverted());
    if !lines.is_empty() {
        push_log(model, Level::Info, None, format!("changes left by {run}: {}", lines.join("; ")));
    }
    Vec::new()
}

/// Reports where a recording was saved, or why saving failed.
pub(super) fn handle_recording_saved(
    model: &mut Model,
    result: Result<(String, usize), Failure>,
) -> Vec<Effect> {
    let (level, text) = match result {
        Ok((path, messages)) => (
            Level::Info,
            format!(
                "recorded {messages} messages; replay with: {}",
                pitstop_domain::cmd!("pitstop replay {}", path)
            ),
        ),
        Err(failure) => (Level::Error, format!("could not save the recording: {}", failure.to_line())),
    };

    super::flash(model, level, text.clone());
    push_log(model, level, None, text);
    Vec::new()
}

/// Appends a system message to the log.
pub(crate) fn push_log(model: &mut Model, level: Level, node: Option<NodeName>, text: String) {
    let at = model.now;
    model.log.push(LogLine { at, level, origin: Origin::System, op: None, node, text });
}

/// Logs a change of a node. If a run of this console causes it, that run's own lines already report it.
pub(super) fn push_node_log(model: &mut Model, level: Level, node: &NodeName, text: String) {
    let level = if planned_outage(model, node).is_some() { Level::Info } else { level };
    let line =
        LogLine { at: model.now, level, origin: Origin::System, op: None, node: Some(node.clone()), text };
    if level == Level::Info && model.run_on(node).is_some_and(|run| run.roll.is_none()) {
        model.log.push_detail(line);
    } else {
        model.log.push(line);
    }
}

fn log_event(model: &mut Model, mut line: LogLine) {
    if line.node.as_ref().is_some_and(|node| planned_outage(model, node).is_some()) {
        line.level = Level::Info;
    }
    model.log.push(line);
}

fn is_serviced(model: &Model, member: &pitstop_domain::MemberRow) -> bool {
    member.node.as_ref().is_some_and(|node| planned_outage(model, node).is_some())
}

pub(super) fn keep_saved_nodes(model: &mut Model, rows: Vec<NodeRow>, at: Stamp) -> Vec<Effect> {
    if !model.known.cluster.was_listed(TableKind::Nodes) {
        model.known.saved_nodes = rows;
        model.known.nodes_saved_at = Some(at);
        show_saved_nodes(model);
    }
    Vec::new()
}

/// Shows the saved nodes once the API has failed. They do not count as listed, so no check accepts them.
fn show_saved_nodes(model: &mut Model) {
    if !model.known.saved_nodes.is_empty() && source_state(model, Source::Api).is_lost() {
        model.known.cluster.nodes = std::mem::take(&mut model.known.saved_nodes).into_iter().collect();
        model.lists.node_order.clear();
    }
}
