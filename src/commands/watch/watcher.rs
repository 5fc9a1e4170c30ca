//! Evaluates a watched update, and prints what has changed.

use super::probes::Probes;
use super::status_line::StatusLines;
use super::{Detail, NodeSelection, ending};
use crate::backend::clock::now;
use crate::domain::base::text::join;
use crate::domain::cluster::workload::rollout::WorkloadRollouts;
use crate::domain::health::closing::FaultKind;
use crate::domain::health::probe::suggest_longer_interval;
use crate::domain::observe::timing::WATCH_LAG;
use crate::domain::observe::verdict::{Judge, Judgment, UpdateVerdict};
use crate::domain::observe::watched_update::{
    TimelineEntry, TimelineEvent, WatchArgs, WatchStatus, describe_down_applications,
};
use crate::domain::{
    ClusterState, Exit, Failure, Liveness, Observation, Stamp, TableKind, UpdateEnd, UpdatePace,
    WatchedUpdate,
};
use crate::engine::{Backends, watched_updates};
use crate::output::text::format_time;
use crate::output::{Format, print_json, print_line, print_notice};
use serde::Serialize;
use std::time::Duration;

/// The minimum interval between saves of the watch state for a later process.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LISTED_APPS: usize = 5;

/// The observed cluster state and a record of what has been printed.
pub(super) struct Watcher {
    pub cluster: ClusterState,
    pub rolling_update: WatchedUpdate,
    selection: Option<NodeSelection>,
    rollouts: WorkloadRollouts,
    pub detail: Detail,
    /// Saves the timeline. This is `None` if the watch has non-default arguments.
    writer: Option<watched_updates::UpdateWriter>,
    /// The state saved by an earlier process, until it is adopted or discarded.
    saved_update: Option<WatchedUpdate>,
    /// The start time of the roll being printed and the index of its next timeline entry.
    cursor: (Option<Stamp>, u64),
    /// The entries about applications before this index were printed before the roll was recognized.
    impact_cursor: u64,
    status_lines: StatusLines,
    /// What the last `status` event has reported.
    last_status: String,
    /// Whether the current activity has been recognized as a rolling update. A tool's marks disappear between two
    /// nodes.
    was_recognized: bool,
    /// The last message printed while no roll was in progress.
    last_idle_message: String,
    is_unreachable: bool,
    probes: Option<Probes>,
    has_suggested: bool,
    has_listed_outages: bool,
    /// The timeline length and the time of the last save.
    last_save: (u64, Stamp),
    save_failed: bool,
}

#[derive(Serialize)]
pub(super) struct WatchLine<'a, T> {
    pub event: &'a str,
    pub at: Stamp,
    #[serde(flatten)]
    pub rest: &'a T,
}

#[derive(Serialize)]
struct Judged<'a, T> {
    verdict: UpdateVerdict,
    #[serde(flatten)]
    rest: &'a T,
}

#[derive(Serialize)]
struct TextJson<'a> {
    text: &'a str,
}

impl Watcher {
    pub fn new(
        backends: &Backends,
        args: WatchArgs,
        selection: Option<NodeSelection>,
        probes: Option<Probes>,
        detail: Detail,
    ) -> Self {
        let state_dir = backends.settings.state_dir.clone();
        let context = backends.settings.context.clone();
        let has_default_args = !args.is_explicit() && selection.is_none();
        let mut rolling_update = WatchedUpdate::new(args);
        rolling_update.selector = selection.as_ref().map(|selection| selection.selector.clone());
        *rolling_update.components = backends.settings.components.clone();

        let saved = if has_default_args { watched_updates::load(&state_dir, &context, now()) } else { None };
        Self {
            cluster: ClusterState::default(),
            rolling_update,
            selection,
            rollouts: WorkloadRollouts::default(),
            detail,
            status_lines: StatusLines::default(),
            writer: has_default_args.then(|| watched_updates::UpdateWriter::new(state_dir, context)),
            saved_update: saved.filter(WatchedUpdate::is_rolling),
            cursor: (None, 0),
            impact_cursor: 0,
            last_status: String::new(),
            was_recognized: false,
            last_idle_message: String::new(),
            is_unreachable: false,
            probes,
            has_suggested: false,
            has_listed_outages: false,
            last_save: (0, Stamp(0)),
            save_failed: false,
        }
    }

    /// Applies an observation. Returns `true` if the roll should be re-evaluated immediately.
    pub fn apply(&mut self, observation: Observation) -> Result<bool, Failure> {
        if self.rolling_update.batching(&self.cluster).would_miss_change(&observation) {
            self.rolling_update.observe(now(), &self.cluster);
        }

        match &observation {
            Observation::Liveness(Liveness::Failing { report: failure, .. }) if !self.is_unreachable => {
                self.is_unreachable = true;
                let message = format!("API server is unreachable ({}); waiting", failure.to_line());
                self.emit("unreachable", &message)?;
            }
            Observation::Liveness(Liveness::Live(_)) if std::mem::take(&mut self.is_unreachable) => {
                self.emit("reachable", "API server is reachable again")?;
            }
            // Connections drop while control-plane nodes are replaced. An unreachable API server is reported
            // above.
            Observation::TableFailure(_, Some(failure)) if !failure.kind.is_transient() => {
                print_notice(&failure.to_line());
            }
            _ => {}
        }

        let is_workload_change = matches!(observation, Observation::Pods(_) | Observation::Budgets(_));
        self.rollouts.observe(&observation);
        let is_deferred = self.rolling_update.batching(&self.cluster).can_defer(&observation);
        let changed = self.cluster.observe(observation) && !is_deferred;
        Ok(changed && (!is_workload_change || !self.rolling_update.active_nodes().is_empty()))
    }

    /// Re-evaluates the roll and prints what changed. Returns the exit status once the roll has ended.
    pub fn refresh(&mut self) -> Result<Option<Exit>, Failure> {
        if !self.cluster.was_listed(TableKind::Nodes) {
            return Ok(None);
        }

        if let (Some(selection), None) = (&self.selection, self.rolling_update.last_observed()) {
            selection.require_match(&self.cluster.nodes)?;
        }
        if let Some(saved) = self.saved_update.take()
            && saved.may_be_restored(&self.cluster.nodes, now())
        {
            self.rolling_update.restore(saved);
        }

        let at = now();
        if let Some(probes) = &mut self.probes {
            probes.poll(at, self.detail.format())?;
        }
        for message in self.rollouts.poll(at, self.cluster.pods()) {
            if self.detail != Detail::Status {
                self.emit_at(at, "workload", &message)?;
            }
        }
        self.rolling_update.observe(at, &self.cluster);

        if self.rolling_update.last_observed().is_none() {
            return Ok(None);
        }

        let began = self.rolling_update.began();
        if began != self.cursor.0 {
            self.cursor = (began, 0);
            self.impact_cursor = 0;
            self.was_recognized = false;
        }
        self.was_recognized |= self.rolling_update.is_recognized();

        self.report_idle(at)?;
        if self.cluster.was_listed(TableKind::Pods) && !std::mem::replace(&mut self.has_listed_outages, true)
        {
            self.list_down_applications(at)?;
        }

        self.emit_timeline(at)?;
        self.emit_status(at)?;
        if self.rolling_update.is_recognized() {
            self.suggest_longer_pause(at)?;
        }
        self.save(false);

        let Some(result) = self.rolling_update.result() else { return Ok(None) };
        self.print_result(at)?;
        Ok(Some(match result {
            UpdateEnd::Complete => Exit::Done,
            UpdateEnd::Unknown => Exit::Error,
            UpdateEnd::Failed | UpdateEnd::Stopped => Exit::Findings,
        }))
    }

    fn list_down_applications(&self, at: Stamp) -> Result<(), Failure> {
        let mut lines = describe_down_applications(&self.cluster, at);
        if lines.len() > MAX_LISTED_APPS {
            let more = lines.split_off(MAX_LISTED_APPS).len();
            lines.push(format!("{more} more; for all, run {}", crate::cmd!("pitstop check")));
        }
        lines.iter().try_for_each(|line| self.emit_at(at, "already_down", &format!("already down: {line}")))
    }

    /// Prints the new entries. The first node can take an application down before the roll is recognized.
    pub fn emit_timeline(&mut self, at: Stamp) -> Result<(), Failure> {
        let timeline = &self.rolling_update.timeline;
        let is_recognized = self.rolling_update.is_recognized();
        let mut will_block = false;
        for (entry, index) in timeline.since(self.cursor.1).zip(self.cursor.1.max(timeline.dropped())..) {
            // Text that waited for the recognition would be printed out of order.
            let is_early = entry.event.is_impact()
                || entry.event.is_remedy()
                || (self.detail != Detail::Json && entry.node.is_some());
            let is_due = if is_early { index >= self.impact_cursor } else { is_recognized };
            if is_due {
                self.emit_entry(entry)?;
                will_block |= entry.event == TimelineEvent::WillBlock;
            }
        }

        self.impact_cursor = timeline.next_index();
        if is_recognized {
            self.cursor.1 = timeline.next_index();
        }
        // A status line has the same advice.
        if will_block && is_recognized && self.detail == Detail::Json {
            self.suggest_remedies(at)?;
        }
        Ok(())
    }

    /// Prints the final report, if an update has taken place.
    fn print_result(&self, at: Stamp) -> Result<(), Failure> {
        let Some(report) = self.rolling_update.final_report() else { return Ok(()) };
        if let Some(probes) = &self.probes {
            probes.print_summary(at, self.detail.format())?;
        }

        // The text of the report has them too.
        let components: Vec<_> = report.faults.iter().filter(|it| it.kind == FaultKind::Component).collect();
        if !components.is_empty() && self.detail == Detail::Json {
            self.emit_at(at, "components", &format!("missing pods: {}", join(components, ", ")))?;
        }

        if self.detail == Detail::Json {
            let verdict = Judgment::of(&self.rolling_update, &self.cluster, at).verdict;
            return print_json(&WatchLine { event: "account", at, rest: &Judged { verdict, rest: &report } });
        }

        ending::print_result(at, &report, &self.rolling_update, self.detail == Detail::Timeline)?;
        match self.rolling_update.id() {
            Some(id) if self.writer.is_some() => {
                print_line(&format!("  report: {}", crate::cmd!("pitstop runs report {}", id)))
            }
            _ => Ok(()),
        }
    }

    /// Prints the state of the nodes whenever it changes, while there is no rolling update.
    fn report_idle(&mut self, at: Stamp) -> Result<(), Failure> {
        let update = &self.rolling_update;
        let (done, total) = update.progress();
        let is_between_nodes = update.is_rolling() && self.was_recognized && done < total;
        let has_status_line = self.detail != Detail::Json && self.has_status();
        if update.is_recognized() || is_between_nodes || has_status_line {
            return Ok(());
        }

        let message = match update.result() {
            Some(_) => format!("nothing to watch: {}", update.describe_idle()),
            None => format!("{}; waiting for a rolling update", update.describe_idle()),
        };
        if message != self.last_idle_message {
            self.emit_at(at, "waiting", &message)?;
            self.last_idle_message = message;
        }
        Ok(())
    }

    pub fn emit(&self, event: &str, message: &str) -> Result<(), Failure> {
        self.emit_at(now(), event, message)
    }

    fn emit_at(&self, at: Stamp, event: &str, message: &str) -> Result<(), Failure> {
        match self.detail.format() {
            Format::Text => print_line(&format!("{} {message}", format_time(at))),
            Format::Json => print_json(&WatchLine { event, at, rest: &TextJson { text: message } }),
        }
    }

    fn emit_entry(&self, entry: &TimelineEntry) -> Result<(), Failure> {
        let is_printed = match self.detail {
            Detail::Json => return print_json(entry),
            // The result covers the end.
            Detail::Timeline => entry.event != TimelineEvent::Ended,
            // Nodes are quoted only if nothing else explains a standstill.
            Detail::Status => entry.event == TimelineEvent::Evidence || entry.event.is_remedy(),
        };
        if is_printed { print_line(&format!("{} {}", format_time(entry.at), entry.text)) } else { Ok(()) }
    }

    /// Returns whether more is in progress than cordons and pitstop's runs on single nodes.
    fn has_status(&self) -> bool {
        self.rolling_update.is_rolling() && (self.was_recognized || !self.rolling_update.is_incidental())
    }

    fn emit_status(&mut self, at: Stamp) -> Result<(), Failure> {
        let update = &self.rolling_update;
        if !self.has_status()
            || matches!(update.pace(at), UpdatePace::Blind(since) if at.since(since) < WATCH_LAG)
        {
            return Ok(());
        }

        let judgment = Judgment::of(update, &self.cluster, at);
        let line = self.status_lines.next(update, &judgment, self.was_recognized, at);
        if self.detail != Detail::Json {
            return line.map_or(Ok(()), |line| print_line(&format!("{} {line}", format_time(at))));
        }
        if !update.is_recognized() {
            return Ok(());
        }

        let status = update.status(at);
        let key = format!("{} {}", judgment.verdict.label(), status_key(&status, at));
        if line.is_none() && key == self.last_status {
            return Ok(());
        }
        self.last_status = key;
        print_json(&WatchLine {
            event: "status",
            at,
            rest: &Judged { verdict: judgment.verdict, rest: &status },
        })
    }

    fn suggest_remedies(&self, at: Stamp) -> Result<(), Failure> {
        let update = &self.rolling_update;
        let Some(block) = update.unassisted_blocks().next() else { return Ok(()) };
        let advice = Judge { update, cluster: &self.cluster, now: at }.advise_on(block);
        self.emit_at(at, "suggestion", &format!("to prevent the block, {advice}"))
    }

    /// Suggests a longer pause between nodes, once, if the probes are worse than before the roll.
    fn suggest_longer_pause(&mut self, at: Stamp) -> Result<(), Failure> {
        let is_worse = self.probes.as_ref().is_some_and(Probes::is_degraded);
        if !is_worse || self.has_suggested || !self.rolling_update.is_rolling() {
            return Ok(());
        }
        let (done, total) = self.rolling_update.progress();
        let interval = self.rolling_update.timings.interval(None).map(|(median, _)| median);
        let Some(longer) =
            interval.and_then(|interval| suggest_longer_interval(interval, total.saturating_sub(done)))
        else {
            return Ok(());
        };
        self.has_suggested = true;
        self.emit_at(at, "suggestion", &longer.describe())
    }

    /// Saves the state if it has changed, at most once per `SAVE_INTERVAL` unless `force` is set.
    pub fn save(&mut self, force: bool) {
        let end = self.rolling_update.timeline.next_index();
        let at = now();
        let has_changed = self.rolling_update.has_changed_since(self.last_save.0, self.last_save.1);
        let is_due = force || has_changed && at.since(self.last_save.1) >= SAVE_INTERVAL;
        if !is_due || self.rolling_update.began().is_none() {
            return;
        }
        let Some(writer) = &mut self.writer else { return };
        self.last_save = (end, at);

        // If another process owns the saved state, this one only reads it.
        let result = writer.save(&self.rolling_update);
        if let Err(failure) = result
            && !std::mem::replace(&mut self.save_failed, true)
        {
            print_notice(&format!("could not save the timeline: {}", failure.to_line()));
        }
    }
}

/// Returns a key that changes only when the status changes meaningfully, and once a minute during a stall.
fn status_key(status: &WatchStatus, at: Stamp) -> String {
    let stuck = match &status.pace {
        // The description can contain a duration, so it is not part of the key.
        UpdatePace::Stuck(stall) => {
            format!("{:?} {:?} {}", stall.node, stall.budget, at.since(stall.since).as_secs() / 60)
        }
        UpdatePace::Blind(_) => "blind".to_owned(),
        UpdatePace::Quiet(_) => format!("quiet {}", status.unwell.join(" ")),
        _ => String::new(),
    };

    let ends = status.estimate.as_ref().map(|estimate| estimate.ends.0 / 60_000);
    let mut key = format!("{}/{} {stuck} {ends:?} {:?}", status.done, status.total, status.no_estimate);
    key.extend(status.will_block.iter().map(|it| format!(" {} {:?}", it.budget, it.nodes)));

    key.extend(status.affected.iter().map(|it| format!(" {} {} {:?}", it.app, it.ready, it.prospect)));
    key.extend(status.will_strand.iter().map(|it| format!(" {} {}", it.app, it.node)));
    for node in status.now.iter().chain(&status.failed) {
        let block = node.block.as_ref().map(|block| &block.budget);
        key.push_str(&format!(" {} {} {:?} {block:?}", node.node, node.phase, node.pods));
    }
    key.push_str(&format!(" {:?} {:?} {:?}", status.target, status.driver, status.surge));
    key.push_str(&format!(" {:?}", status.pods.as_ref().map(|pods| (pods.pending, pods.failed))));
    key
}
