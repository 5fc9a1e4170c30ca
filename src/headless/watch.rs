//! `pitstop watch`: follows a rolling update driven by any tool until it ends, without changing anything.
//!
//! With `-o json`, each line is an object with `event` and `at` (milliseconds since the Unix epoch). The events are:
//!
//! - A timeline event, named as in `Event`, with `text` and, if it concerns one, `node`.
//! - `status`: the fields of `RollingStatus`, whenever they change.
//! - `probes`: `probes` and a `moment` of `baseline`, `now` (every ten seconds and on a changed verdict) or `end`.
//! - `waiting`, with `text`: no roll has started yet.
//! - `unreachable` and `reachable`, with `text`: the API server stopped or resumed responding.
//! - `workload`, with `text`: the progress of a rollout in `kube-system`.
//! - `suggestion`, with `text`: a longer pause between nodes may help.
//! - `components`, with `text`: some components are incomplete at the end.
//! - `account`: the last line, with the fields of `RollingReport`. Node durations are in seconds.

mod probes;

use super::signals::Signals;
use super::text::time;
use super::{Exit, Format, is_unread, json, line, notice};
use crate::backend::clock::now;
use crate::backend::kube::{Cluster, observe};
use crate::domain::actor::Actor;
use crate::domain::checklist::{self, ComponentSpec, ExpectedComponent};
use crate::domain::cluster::ClusterState;
use crate::domain::feed::{KeptTable, Liveness, Observation};
use crate::domain::ids::Generation;
use crate::domain::pod::PodRow;
use crate::domain::probe::longer;
use crate::domain::report::Report;
use crate::domain::rolling_update::{
    Event, RollPace, RollStage, RollingReport, RollingStatus, RollingUpdate, TimelineEntry, TurnPhase,
    WatchArgs, hour,
};
use crate::domain::rollout::Rollouts;
use crate::domain::time::{Stamp, brief};
use crate::engine::{Backends, rolling_updates};
use probes::Probes;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_secs(1);
const ACTORS: Duration = Duration::from_secs(10);
/// Shorter gaps in observation are not reported, because watches drop while control-plane nodes are replaced.
const BLINK: Duration = Duration::from_secs(5);
/// How long the last node's pods may take to start before they count as missing.
const LAST_PODS: Duration = Duration::from_mins(1);
/// The minimum interval between saves of the watch state for a later process.
const KEEP: Duration = Duration::from_secs(2);

/// Prints the progress of a rolling update until it ends, a signal arrives or stdout is closed.
pub async fn watch(
    backends: &Backends,
    args: WatchArgs,
    baseline: Option<PathBuf>,
    format: Format,
) -> Result<Exit, Report> {
    let mut signals = Signals::new()?;
    let cancel = CancellationToken::new();
    let _ends = cancel.clone().drop_guard();
    let mut seen = observe(&backends.cluster, Generation(1), cancel.child_token());
    let mut actors = look_for_actors(backends.cluster.clone(), &cancel);
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let probes = Probes::begin(&backends.probes, baseline)?;
    let mut watcher = Watcher::new(backends, args, probes, format);
    loop {
        let is_news = tokio::select! {
            () = signals.next() => {
                watcher.keep(true);
                return Ok(Exit::Interrupted);
            }
            Some(observation) = seen.recv() => watcher.see(observation)?,
            Some(found) = actors.recv() => {
                watcher.cluster.actors = found;
                true
            }
            _ = tick.tick() => true,
        };
        if is_news && let Some(exit) = watcher.look()? {
            watcher.keep(true);
            return Ok(exit);
        }
        if is_unread() {
            watcher.keep(true);
            return Ok(Exit::Done);
        }
    }
}

/// Spawns a task that polls for tools that are rolling the cluster.
fn look_for_actors(cluster: Cluster, cancel: &CancellationToken) -> mpsc::Receiver<Vec<Actor>> {
    let (to, from) = mpsc::channel(1);
    let until = cancel.child_token();
    tokio::spawn(async move {
        let looking = async {
            loop {
                // Read errors reveal nothing about a roll, so ignore them.
                let (found, _) = cluster.rollers().await;
                if to.send(found).await.is_err() {
                    return;
                }
                tokio::time::sleep(ACTORS).await;
            }
        };
        until.run_until_cancelled(looking).await;
    });
    from
}

/// The observed cluster state and a record of what has been printed.
struct Watcher {
    cluster: ClusterState,
    rolling_update: RollingUpdate,
    rollouts: Rollouts,
    format: Format,
    /// Saves the timeline. This is `None` if the watch has non-default arguments.
    pen: Option<rolling_updates::UpdateWriter>,
    /// The state saved by an earlier process, until it is adopted or discarded.
    earlier: Option<RollingUpdate>,
    /// The start time of the roll being printed and the index of its next timeline entry.
    told: (Option<Stamp>, u64),
    status: String,
    /// The last message printed while no roll was in progress.
    waited: String,
    is_away: bool,
    probes: Option<Probes>,
    has_suggested: bool,
    components: Vec<ComponentSpec>,
    /// The timeline length and the time of the last save.
    kept: (u64, Stamp),
    cannot_keep: bool,
}

#[derive(Serialize)]
struct WatchLine<'a, T> {
    event: &'a str,
    at: Stamp,
    #[serde(flatten)]
    rest: &'a T,
}

#[derive(Serialize)]
struct WatchWords<'a> {
    text: &'a str,
}

impl Watcher {
    fn new(backends: &Backends, args: WatchArgs, probes: Option<Probes>, format: Format) -> Self {
        let (state_dir, context) = (backends.settings.state_dir.clone(), backends.settings.context.clone());
        let is_usual = args == WatchArgs::default();
        let earlier = if is_usual { rolling_updates::load(&state_dir, &context, now()) } else { None };
        Self {
            cluster: ClusterState::default(),
            rolling_update: RollingUpdate::new(args),
            rollouts: Rollouts::default(),
            format,
            pen: is_usual.then(|| rolling_updates::UpdateWriter::new(state_dir, context)),
            earlier: earlier.filter(RollingUpdate::is_rolling),
            told: (None, 0),
            status: String::new(),
            waited: String::new(),
            is_away: false,
            probes,
            has_suggested: false,
            components: backends.settings.components.clone(),
            kept: (0, Stamp(0)),
            cannot_keep: false,
        }
    }

    /// Applies an observation. Returns `true` if the roll should be re-evaluated immediately.
    fn see(&mut self, seen: Observation) -> Result<bool, Report> {
        match &seen {
            Observation::Liveness(Liveness::Failing { report, .. }) if !self.is_away => {
                self.is_away = true;
                let words = format!("the API does not answer ({}); waiting", report.line());
                self.say("unreachable", &words)?;
            }
            Observation::Liveness(Liveness::Live(_)) if std::mem::take(&mut self.is_away) => {
                self.say("reachable", "the API answers again")?;
            }
            // Connections drop while control-plane nodes are replaced. An unreachable API server is reported above.
            Observation::Trouble(_, Some(report)) if !report.kind.is_passing() => notice(&report.line()),
            _ => {}
        }
        let are_pods = matches!(seen, Observation::Pods(_) | Observation::Budgets(_));
        self.rollouts.see(&seen);
        let is_news = self.cluster.see(seen);
        Ok(is_news && (!are_pods || !self.rolling_update.at_work().is_empty()))
    }

    /// Re-evaluates the roll and prints what changed. Returns the exit status once the roll has ended.
    fn look(&mut self) -> Result<Option<Exit>, Report> {
        if !self.cluster.has(KeptTable::Nodes) {
            return Ok(None);
        }
        if let Some(earlier) = self.earlier.take()
            && earlier.is_of(&self.cluster.nodes)
        {
            self.rolling_update.adopt(earlier);
        }
        let at = now();
        if let Some(probes) = &mut self.probes {
            probes.look(at, self.format)?;
        }
        for words in self.rollouts.look(at, self.cluster.pods()) {
            self.say_at(at, "workload", &words)?;
        }
        self.rolling_update.observe(at, &self.cluster);
        if self.rolling_update.seen().is_none() {
            return Ok(None);
        }
        let began = self.rolling_update.began();
        if began != self.told.0 {
            self.told = (began, 0);
        }
        if let Some(exit) = self.nothing_yet(at)? {
            return Ok(Some(exit));
        }
        if self.rolling_update.is_roll() {
            let lines: Vec<TimelineEntry> =
                self.rolling_update.timeline.since(self.told.1).cloned().collect();
            self.told.1 = self.rolling_update.timeline.end();
            for happening in &lines {
                self.tell(happening)?;
            }
            self.tell_status(at)?;
            self.suggest(at)?;
        }
        self.keep(false);
        match self.rolling_update.stage {
            RollStage::Ended { at: ended, .. } if self.rolling_update.is_roll() => {
                let short = self.short_of();
                if !short.is_empty() && at.since(ended) < LAST_PODS {
                    return Ok(None);
                }
                if let Some(probes) = &self.probes {
                    probes.end(at, self.format)?;
                }
                if let Some(account) = self.rolling_update.account() {
                    self.tell_account(at, &account, &short)?;
                }
                let is_complete = self.rolling_update.has_succeeded() && short.is_empty();
                Ok(Some(if is_complete { Exit::Done } else { Exit::Findings }))
            }
            _ => Ok(None),
        }
    }

    /// Prints the idle status while there is no roll. Returns `Exit::Done` if every node already matches the requested
    /// target.
    fn nothing_yet(&mut self, at: Stamp) -> Result<Option<Exit>, Report> {
        if self.rolling_update.is_roll() {
            return Ok(None);
        }
        let (done, total) = self.rolling_update.progress();
        if self.rolling_update.args != WatchArgs::default() && done == total && total > 0 {
            let words = format!("nothing to follow: {}", self.rolling_update.idle_words());
            self.say_at(at, "waiting", &words)?;
            return Ok(Some(Exit::Done));
        }
        let words = format!("{}; waiting for a roll to start", self.rolling_update.idle_words());
        if words != self.waited {
            self.say_at(at, "waiting", &words)?;
            self.waited = words;
        }
        Ok(None)
    }

    fn say(&self, event: &str, words: &str) -> Result<(), Report> {
        self.say_at(now(), event, words)
    }

    fn say_at(&self, at: Stamp, event: &str, words: &str) -> Result<(), Report> {
        match self.format {
            Format::Text => line(&format!("{} {words}", time(at))),
            Format::Json => json(&WatchLine { event, at, rest: &WatchWords { text: words } }),
        }
    }

    fn tell(&self, happening: &TimelineEntry) -> Result<(), Report> {
        match self.format {
            Format::Json => json(happening),
            // The final report covers this.
            Format::Text if happening.event == Event::Ended => Ok(()),
            Format::Text => line(&format!("{} {}", time(happening.at), happening.text)),
        }
    }

    fn tell_status(&mut self, at: Stamp) -> Result<(), Report> {
        if !self.rolling_update.is_rolling() {
            return Ok(());
        }
        let status = self.rolling_update.status(at);
        if matches!(status.pace, RollPace::Blind(since) if at.since(since) < BLINK) {
            return Ok(());
        }
        let gist = gist(&status, self.format);
        if gist == self.status {
            return Ok(());
        }
        self.status = gist;
        match self.format {
            Format::Json => json(&WatchLine { event: "status", at, rest: &status }),
            Format::Text => line(&format!("{}   {}", time(at), self.compact(at))),
        }
    }

    /// Formats a one-line status, such as `4/12 (control plane 3/3, workers 1/9); ends about 14:32`.
    fn compact(&self, at: Stamp) -> String {
        let (done, total) = self.rolling_update.progress();
        let pace = match self.rolling_update.pace(at) {
            // Omit the estimated end, which would only move with the clock.
            RollPace::Stuck(stall) => {
                return format!("{done}/{total} ({}); {}", self.rolling_update.counted(), stall.words(at));
            }
            RollPace::Blind(since) => format!("unknown since {}; ", brief(at.since(since))),
            RollPace::Quiet(words) if !self.rolling_update.unwell.is_empty() => format!("{words}; "),
            _ => String::new(),
        };
        let end = match self.rolling_update.estimate(at) {
            Ok(_) if self.rolling_update.is_guess() => "no other node is known to follow".to_owned(),
            Ok(estimate) => {
                let (ends, late) = (hour(estimate.ends), hour(estimate.late));
                let slow = if ends == late { String::new() } else { format!(", {late}Z if slow") };
                format!("ends about {ends}Z{slow}")
            }
            Err(why) => why,
        };
        format!("{done}/{total} ({}); {pace}{end}", self.rolling_update.counted())
    }

    /// Suggests a longer pause between nodes, once, if the probes are worse than before the roll.
    fn suggest(&mut self, at: Stamp) -> Result<(), Report> {
        let is_worse = self.probes.as_ref().is_some_and(Probes::are_worse);
        if !is_worse || self.has_suggested || !self.rolling_update.is_rolling() {
            return Ok(());
        }
        let (done, total) = self.rolling_update.progress();
        let interval = self.rolling_update.interval(None).map(|(median, _)| median);
        let Some(longer) = interval.and_then(|interval| longer(interval, total.saturating_sub(done))) else {
            return Ok(());
        };
        self.has_suggested = true;
        self.say_at(at, "suggestion", &longer.words())
    }

    /// Describes each system component that lacks pods.
    fn short_of(&self) -> Vec<String> {
        let stands_on = |pod: &&PodRow| {
            pod.priority_class.starts_with("system-") || pod.key.namespace.as_str() == "kube-system"
        };
        let pods: Vec<&PodRow> = self.cluster.pods().rows().values().filter(stands_on).collect();
        let all = checklist::count(&self.components, &self.cluster.nodes, &pods, &[]);
        all.iter().filter(|one| !one.is_complete()).map(ExpectedComponent::words).collect()
    }

    fn tell_account(&self, at: Stamp, account: &RollingReport, short: &[String]) -> Result<(), Report> {
        if !short.is_empty() {
            self.say_at(at, "components", &format!("not complete: {}", short.join(", ")))?;
        }
        if self.format == Format::Json {
            return json(&WatchLine { event: "account", at, rest: account });
        }
        line(&format!("{} the roll is over: {}", time(at), account.text))?;
        for node in &account.nodes {
            let took = node.took.map_or_else(|| "-".to_owned(), |span| brief(span.0));
            let phases = node.phases.iter().map(|(phase, span)| format!("{phase} {}", brief(span.0)));
            let phases = phases.collect::<Vec<_>>().join(", ");
            let state = if node.phase == TurnPhase::Done { "" } else { node.phase.word() };
            line(format!("  {:<24} {took:>7} {state:<8} {phases}", node.node.as_str()).trim_end())?;
        }
        if let Some((median, slow)) = account.turn {
            line(&format!("  a turn took {}, one in ten {} or longer", brief(median.0), brief(slow.0)))?;
        }
        if let Some((median, _)) = account.interval {
            line(&format!("  {} between two turns", brief(median.0)))?;
        }
        match (&account.pods_before, &account.pods) {
            (Some(before), Some(pods)) => line(&format!("  pods: {}", before.words(pods))),
            _ => Ok(()),
        }
    }

    /// Saves the state if the timeline has grown, at most once per `SAVE_INTERVAL` unless `force` is set.
    fn keep(&mut self, at_once: bool) {
        let (end, at) = (self.rolling_update.timeline.end(), now());
        let is_due = end != self.kept.0 && (at_once || at.since(self.kept.1) >= KEEP);
        if !is_due || self.rolling_update.began().is_none() {
            return;
        }
        let Some(pen) = &mut self.pen else { return };
        self.kept = (end, at);
        // If another process owns the saved state, this one only reads it.
        let written = pen.save(&self.rolling_update);
        if let Err(report) = written
            && !std::mem::replace(&mut self.cannot_keep, true)
        {
            notice(&format!("what is seen is not kept for a later look: {}", report.line()));
        }
    }
}

/// Returns a key that changes only when the status changes meaningfully, not as time passes.
fn gist(status: &RollingStatus, format: Format) -> String {
    let stuck = match &status.pace {
        RollPace::Stuck(stall) => stall.why.clone(),
        RollPace::Blind(_) => "blind".to_owned(),
        RollPace::Quiet(_) => status.unwell.join(" "),
        _ => String::new(),
    };
    let ends = status.estimate.as_ref().map(|estimate| estimate.ends.0 / 60_000);
    let mut gist = format!("{}/{} {stuck} {ends:?} {:?}", status.done, status.total, status.no_estimate);
    if format == Format::Json {
        for node in status.now.iter().chain(&status.failed) {
            let block = node.block.as_ref().map(|block| &block.budget);
            gist.push_str(&format!(" {} {} {:?} {block:?}", node.node, node.phase, node.pods));
        }
        gist.push_str(&format!(" {:?} {:?}", status.aim, status.driver));
        gist.push_str(&format!(" {:?}", status.pods.as_ref().map(|pods| (pods.pending, pods.failed))));
    }
    gist
}
