//! Formats one-line descriptions of a rolling update, its nodes and its outcome.

use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, join, pluralize, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::cluster::node::Readiness;
use crate::observe::timing::QUIET;
use crate::observe::watched_update::nodes::phase::NodePhase;
use crate::observe::watched_update::{
    BlockingBudget, NodeTracker, RoleCount, UpdatePace, UpdateStage, UpdateTarget, WatchedUpdate,
};
use std::collections::BTreeMap;

/// Formats the time of day in UTC, such as `14:32`.
pub fn format_hour_minute(at: Stamp) -> String {
    let minutes = at.0.div_euclid(60_000).rem_euclid(1440);
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

impl WatchedUpdate {
    /// Returns the header text, such as `rolling 4/12, ETA 14:32`, if an update is running.
    pub fn headline(&self, now: Stamp) -> Option<String> {
        if !self.is_rolling() || !self.is_recognized() {
            return None;
        }
        if self.is_tentative() {
            return Some(self.describe_recent_activity());
        }
        let (done, total) = self.progress();
        Some(match self.pace(now) {
            UpdatePace::Stuck(stall) => {
                format!("rolling {done}/{total}, stuck {}", format_duration(now.since(stall.since)))
            }
            _ => format!("rolling {done}/{total}{}", self.eta_suffix(now)),
        })
    }

    /// Formats a suffix such as `, ETA 14:32` or `, will block at worker-4`, or returns an empty string if
    /// neither is known.
    pub fn eta_suffix(&self, now: Stamp) -> String {
        if let Some(node) = self.expected_blocks().first().and_then(|block| block.nodes.first()) {
            return format!(", will block at {node}");
        }
        prefixed(", ETA ", self.estimate(now).ok().map(|estimate| format_hour_minute(estimate.ends)))
    }

    /// Describes the recent updates, such as `2 nodes were recently rebooted`.
    pub fn describe_recent_activity(&self) -> String {
        let number = self.fleet.totals().touched;
        let were = if number == 1 { "was" } else { "were" };
        let verb = match self.target {
            UpdateTarget::Rebooted => "rebooted",
            UpdateTarget::Replaced => "replaced",
            UpdateTarget::Turned => "drained",
            _ => "updated",
        };
        format!("{} {were} recently {verb}", pluralize(number, "node"))
    }

    /// Describes how the update ended, such as `complete: 12 of 12 nodes in 42m (12 rebooted)`.
    pub fn describe_outcome(&self) -> String {
        super::outcome::describe(self)
    }

    /// Returns what is unhealthy or lost, worst first.
    pub fn findings(&self) -> Vec<crate::health::closing::Fault> {
        super::outcome::findings(self)
    }

    /// States in one line what the result proves nothing about.
    pub fn describe_not_compared(&self) -> String {
        format!("not compared: {}", self.surveys.not_compared().join(", "))
    }

    /// Describes the unplanned outages of nodes, the lesser faults and the periods that were not observed.
    pub fn remarks(&self) -> Vec<String> {
        super::outcome::remarks(self)
    }

    /// Formats the progress by role, such as `control plane 3/3, workers 1/9`.
    pub fn describe_counts(&self) -> String {
        let describe = |count: &RoleCount| format!("{} {}/{}", count.role.label(), count.done, count.total);
        join(self.counts().iter().map(describe), ", ")
    }

    /// Describes the actual or estimated end, such as `about 14:32, 15:10 if slow`, or why there is no
    /// estimate.
    pub fn describe_eta(&self, now: Stamp) -> String {
        if let UpdateStage::Ended { at, .. } = self.stage {
            return format!("{}: {}", format_hour_minute(at), self.describe_outcome());
        }
        if self.is_tentative() {
            return "unknown; no more pending nodes detected".to_owned();
        }

        let blocked = matches!(self.pace(now), UpdatePace::Stuck(_));
        match self.estimate(now) {
            Ok(estimate) => {
                let condition = if blocked && estimate.unless_blocked_by.is_empty() {
                    " if unblocked now".to_owned()
                } else {
                    estimate.condition()
                };
                let ends = format_hour_minute(estimate.ends);
                let late = format_hour_minute(estimate.late);
                let slow = if late == ends { String::new() } else { format!(", {late} if slow") };
                format!("about {ends}{condition}{slow} ({})", estimate.basis)
            }
            Err(reason) => reason,
        }
    }

    /// Describes the node versions, cordons and drains while no update is running.
    pub fn describe_idle(&self) -> String {
        // Without an update, every node counts, whichever role rebooted first.
        let mut members: Vec<&NodeTracker> =
            self.fleet.tracks.values().filter(|track| !track.is_gone).collect();
        members.sort_by_key(|track| track.role);

        let nodes = pluralize(members.len(), "node");
        let mut versions: Vec<(&str, usize)> = Vec::new();
        for track in &members {
            match versions.iter_mut().find(|(version, _)| track.now.version == *version) {
                Some((_, number)) => *number += 1,
                None => versions.push((&track.now.version, 1)),
            }
        }

        let activity = self.describe_individual_nodes() + &self.describe_unready_nodes();
        // A new node that does not become Ready may be an update that has failed before its first drain.
        let has_unready_surge = self.fleet.surge_nodes().any(|track| track.readiness != Readiness::Ready);
        let may_have_failed = has_unready_surge && self.fleet.touched().next().is_none();
        let state = if may_have_failed { "no node has been drained" } else { "no update in progress" };
        match versions.as_slice() {
            [] => "no nodes found yet".to_owned(),
            [(version, _)] if may_have_failed => format!("{nodes}, all at {version}; {state}{activity}"),
            [(version, _)] => {
                format!("no rolling update: {nodes}, all at {version}{activity}")
            }
            mixed => {
                let mixed = mixed.iter().map(|(version, number)| format!("{number} at {version}"));
                format!("mixed versions ({}); {state}{activity}", join(mixed, ", "))
            }
        }
    }

    /// Formats a suffix that lists the nodes in progress, such as `; cp-1, cp-2 cordoned`.
    fn describe_individual_nodes(&self) -> String {
        let mut by_state: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for track in self.fleet.counted().filter(|track| track.phase.is_unfinished()) {
            let state = match track.phase {
                _ if track.is_gone => "removed".to_owned(),
                _ if let Some(standstill) = track.standstill.as_ref().filter(|it| it.is_blocked) => {
                    format!("{} ({})", track.phase, standstill.reason)
                }
                _ if track.is_only_cordoned() => "cordoned".to_owned(),
                NodePhase::Draining => {
                    let by = prefixed(" by ", track.marks.tool());
                    let block = track.load.blocking().filter(|_| track.is_block_reported);
                    format!("being drained{by}{}", prefixed(", ", block.map(BlockingBudget::describe)))
                }
                phase if track.readiness == Readiness::Ready => phase.to_string(),
                phase => format!("{phase}{}", prefixed(": ", track.ready_message.as_ref())),
            };
            by_state.entry(state).or_default().push(&track.name);
        }
        by_state.into_iter().map(|(state, names)| format!("; {} {state}", abbreviate(names, 5))).collect()
    }

    /// Formats a suffix that lists the other nodes that are not Ready, such as `; new-1 not Ready: no CNI`.
    pub fn describe_unready_nodes(&self) -> String {
        let mut by_state: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for track in self.fleet.tracks.sorted() {
            let is_in_progress = track.phase.is_unfinished() && self.fleet.counts_node(track);
            if track.readiness == Readiness::Ready || track.is_gone || is_in_progress {
                continue;
            }
            let new = if track.is_extra { "new and " } else { "" };
            let state = format!("{new}not Ready{}", prefixed(": ", track.ready_message.as_ref()));
            by_state.entry(state).or_default().push(&track.name);
        }
        by_state.into_iter().map(|(state, names)| format!("; {} {state}", abbreviate(names, 5))).collect()
    }

    /// Describes what a node is waiting for or, once it is done, what changed. May be empty.
    pub fn status_detail(&self, track: &NodeTracker, now: Stamp) -> String {
        match track.phase {
            _ if track.is_retired => "removed without a replacement".to_owned(),
            NodePhase::Waiting | NodePhase::Done if track.is_extra => {
                match (track.readiness, &*track.ready_message) {
                    (Readiness::Ready, _) => "new; has not replaced a node".to_owned(),
                    (_, Some(message)) => format!("new, not Ready: {message}"),
                    (_, None) => "new, not Ready; has not replaced a node".to_owned(),
                }
            }
            NodePhase::Waiting | NodePhase::Cordoned | NodePhase::Draining
                if let Some(pod) = &track.tool_pod =>
            {
                pod.describe()
            }
            NodePhase::Waiting if let Some(block) = self.expected_block_at(&track.name) => {
                format!("will be blocked by {} ({})", block.budget, block.why)
            }
            NodePhase::Waiting
                if let Some(loss) = self.expected_losses().iter().find(|it| it.node == track.name) =>
            {
                loss.to_string()
            }
            NodePhase::Waiting => describe_waiting(track),
            NodePhase::Draining if self.fleet.awaits_removal(track) => {
                "drained, waiting for removal".to_owned()
            }
            NodePhase::Cordoned | NodePhase::Draining => describe_drain(track, now),
            NodePhase::Down | NodePhase::Failed => self.describe_down(track, now),
            NodePhase::Back | NodePhase::Ready if track.lapses > 0 => describe_flapping(track),
            NodePhase::Back if let Some(message) = &*track.ready_message => format!("not Ready: {message}"),
            NodePhase::Back => {
                let changes = track.baseline.describe_changes(&track.now);
                format!("not Ready yet: {changes}{}", self.typical_duration_suffix(track))
            }
            NodePhase::Ready => match &track.marks.at_work {
                Some(mark) => mark.clone(),
                None if track.holder.is_none() => "schedulable; running the final check".to_owned(),
                None => "still cordoned".to_owned(),
            },
            NodePhase::Done => {
                let mut text = track.start.describe_changes(&track.now);
                if track.change() == Some(crate::observe::watched_update::NodeChange::Drained) {
                    text += "drained, not rebooted";
                }
                if track.has_earlier_cordon {
                    text += "; still cordoned, as before the update";
                }
                if track.flaps > 0 {
                    text = format!("flapped {}; {text}", format_times(track.flaps));
                }
                if let Some(old) = &track.replaces {
                    text = format!("probably replaced {old}: {text}");
                }
                text
            }
        }
    }

    fn describe_down(&self, track: &NodeTracker, now: Stamp) -> String {
        if let (NodePhase::Failed, Some(mark)) = (track.phase, &track.marks.failed) {
            return mark.clone();
        }

        let status = if track.is_gone {
            "removed".to_owned()
        } else if track.baseline.differs_from(&track.now) {
            format!("not Ready: {}", track.baseline.describe_changes(&track.now))
        } else {
            if track.readiness == Readiness::Unknown { "kubelet unreachable" } else { "NotReady" }.to_owned()
        };

        let prefix = match track.phase {
            NodePhase::Failed => {
                let downtime = track.spent.get(&NodePhase::Down).copied().unwrap_or_default();
                format!("not recovered after {}: ", format_duration(downtime + track.time_in_phase(now)))
            }
            _ => String::new(),
        };

        let suffix = match self.timings.phase_duration(NodePhase::Down) {
            Some((median, _)) if track.is_gone => {
                format!("; replacement typically takes {}", format_duration(median))
            }
            None if track.is_gone => "; waiting for a replacement".to_owned(),
            _ => self.typical_duration_suffix(track),
        };
        format!("{prefix}{status}{suffix}")
    }

    /// Formats a suffix such as `, typically 45s`.
    fn typical_duration_suffix(&self, track: &NodeTracker) -> String {
        let phase = if track.phase == NodePhase::Failed { NodePhase::Down } else { track.phase };
        prefixed(
            ", typically ",
            self.timings.phase_duration(phase).map(|(median, _)| format_duration(median)),
        )
    }
}

/// Describes how often the node lost readiness after returning.
pub(crate) fn describe_flapping(track: &NodeTracker) -> String {
    let prefix = if track.phase == NodePhase::Ready { "Ready now, but " } else { "" };
    format!("{prefix}became NotReady {} since it came back", format_times(track.lapses))
}

fn describe_waiting(track: &NodeTracker) -> String {
    if track.is_out_of_service() {
        return "cordoned and not Ready".to_owned();
    }
    if track.was_unready {
        return "was not Ready before the roll".to_owned();
    }
    if let Some(mark) = &track.marks.to_come {
        return mark.clone();
    }
    if track.was_cordoned {
        return "was cordoned before the roll".to_owned();
    }

    match (track.flaps, track.took) {
        (0, None) => String::new(),
        (0, Some(_)) => "came back unchanged".to_owned(),
        (flaps, _) => format!("flapped {}", format_times(flaps)),
    }
}

fn describe_drain(track: &NodeTracker, now: Stamp) -> String {
    let load = &track.load;
    if !load.is_known {
        return "pod status unknown".to_owned();
    }

    let pods = |number: u64| pluralize(usize::try_from(number).unwrap_or(usize::MAX), "pod");
    // A plain cordon needs no explanation, unless a drain cannot succeed.
    if let Some(standstill) = &*track.standstill
        && (standstill.is_blocked || (load.block.is_none() && track.phase == NodePhase::Draining))
    {
        return format!("{} to evict; {}", pods(load.left), standstill.reason);
    }
    if let Some(block) = &load.block {
        let is_fully_blocked = load.free == 0 && load.leaving == 0;
        let span = now.since(block.since);
        let since = prefixed(" for ", (span.as_secs() > 0).then(|| format_duration(span)));
        let text = if load.blocking().is_none() {
            format!("will be blocked by {}", block.cause())
        } else {
            block.describe()
        };
        return match (is_fully_blocked, load.leaving) {
            (true, _) => format!("{text}{since}"),
            (false, 0) => text,
            (false, terminating) => format!("{text}{since}; {} terminating", pods(terminating)),
        };
    }

    if load.leaving > 0 {
        let grace = match load.grace_ends {
            Some(end) if end > now => format!(", grace period ends in {}", format_duration(end.since(now))),
            _ => ", grace period expired".to_owned(),
        };
        let is_slow = now.since(track.moved) >= QUIET;
        let slowest = prefixed(" for ", load.slowest.as_ref().filter(|_| is_slow));
        return format!("{} terminating{grace}{slowest}", pods(load.leaving));
    }

    match (track.phase, load.left) {
        (NodePhase::Draining, 0) if track.is_karpenter_update || track.is_extra => {
            "drained, waiting for removal".to_owned()
        }
        (NodePhase::Draining, 0) => "drained, waiting for restart".to_owned(),
        (_, 0) => "no pods to evict".to_owned(),
        (_, remaining) => format!("{} to evict", pods(remaining)),
    }
}

/// Formats a count as `once` or `N times`.
pub(crate) fn format_times(number: u32) -> String {
    if number == 1 { "once".to_owned() } else { format!("{number} times") }
}
