//! Determines whether a rolling update is progressing, quiet or stuck, and why.

use super::estimate::LEAST;
use super::phase::TurnPhase;
use super::timeline::{Event, TimelineEntry};
use super::words::restless;
use super::{RollingUpdate, Track};
use crate::ids::{BudgetKey, NodeName};
use crate::text::count;
use crate::time::{Stamp, brief};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a PDB that may recover can block before the update counts as stuck. A permanent block counts immediately.
const BLOCKED: Duration = Duration::from_mins(1);
/// How long a block lasts before it appears in the timeline. Shorter blocks are normal during a drain.
const BLOCK_NEWS: Duration = Duration::from_secs(10);
const LINGERS: Duration = Duration::from_mins(1);
const FRESH: Duration = Duration::from_secs(30);
const LATE: u32 = 3;
const LATE_LEAST: Duration = Duration::from_mins(1);
/// The number of readiness losses after which a returned node counts as unstable. Each flap would otherwise look like
/// progress.
const RESTLESS: u32 = 3;

/// A condition that keeps a rolling update from progressing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    pub since: Stamp,
    pub node: Option<NodeName>,
    pub budget: Option<BudgetKey>,
    /// The cause, such as `worker-7 drains, blocked by shop/web (needs 3, has 3)`.
    pub why: String,
    /// The reason why waiting will not help, or `None` if it might.
    pub never: Option<String>,
}

impl Stall {
    /// Formats the duration and cause of the stall.
    pub fn words(&self, now: Stamp) -> String {
        format!("stuck for {}: {}", brief(now.since(self.since)), self.why)
    }

    fn topic(&self) -> Topic {
        Topic { node: self.node.clone(), budget: self.budget.clone() }
    }
}

/// Identifies a stall so that it is reported only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Topic {
    node: Option<NodeName>,
    budget: Option<BudgetKey>,
}

/// Whether a rolling update is making progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollPace {
    Idle,
    Moving,
    /// Nothing has changed recently, but no timeout has expired. Contains a description.
    Quiet(String),
    Stuck(Stall),
    /// The API server has been unreachable since the given time.
    Blind(Stamp),
}

impl RollingUpdate {
    /// Returns the pace of the update at `now`.
    pub fn pace(&self, now: Stamp) -> RollPace {
        if !self.is_rolling() {
            return RollPace::Idle;
        }
        if !self.is_live {
            return RollPace::Blind(self.live.unwrap_or_default());
        }
        if let Some(stall) = self.stalls(now).into_iter().next() {
            return RollPace::Stuck(stall);
        }
        let busy = self.at_work();
        let moved = self.counted_nodes().map(|track| track.moved).max().unwrap_or_default();
        let quiet = now.since(moved);
        if quiet < FRESH {
            return RollPace::Moving;
        }
        let what = busy.first().map_or_else(
            || {
                let usual = self.interval(None);
                let usual = usual.map(|(median, _)| format!(" (usually {})", brief(median)));
                format!("between two nodes{}{}", usual.unwrap_or_default(), self.held_by())
            },
            |track| {
                let usual = self.usual(track.phase);
                let usual = usual.map(|(median, _)| format!(" (usually {})", brief(median)));
                let span = brief(track.in_phase(now));
                format!("{} is {} for {span}{}", track.name, track.phase, usual.unwrap_or_default())
            },
        );
        let is_held = busy.is_empty() && !self.unwell.is_empty();
        let quiet = brief(quiet);
        RollPace::Quiet(if is_held {
            format!("nothing has moved for {quiet}: {what}")
        } else {
            format!("no progress seen for {quiet}: {what}")
        })
    }

    /// Formats a suffix that lists the unready critical pods, or returns an empty string if there are none.
    pub fn held_by(&self) -> String {
        match self.unwell.as_slice() {
            [] => String::new(),
            pods => format!("; the next may wait for {}", pods.join(", ")),
        }
    }

    /// Returns all stalls: permanent blocks first, then other PDB blocks, then the rest, each oldest first.
    pub fn stalls(&self, now: Stamp) -> Vec<Stall> {
        if !self.is_rolling() || !self.is_live {
            return Vec::new();
        }
        let mut all: Vec<Stall> =
            self.counted_nodes().filter_map(|track| self.stall_of(track, now)).collect();
        all.extend(self.nobody(now));
        all.sort_by_key(|stall| (stall.never.is_none(), stall.budget.is_none(), stall.since));
        all
    }

    fn stall_of(&self, track: &Track, now: Stamp) -> Option<Stall> {
        let doing = match track.phase {
            TurnPhase::Draining => "drains",
            TurnPhase::Failed => "failed",
            phase if phase.is_at_work() => "is",
            _ => return None,
        };
        let name = &track.name;
        let stall = |since: Stamp, why: String| Stall {
            since,
            node: Some(name.clone()),
            budget: None,
            why,
            never: None,
        };
        if track.phase == TurnPhase::Failed {
            return Some(stall(track.since, format!("{name} failed: {}", self.waits_for(track, now))));
        }
        let may_drain = matches!(track.phase, TurnPhase::Cordoned | TurnPhase::Draining);
        if let Some(block) = track.load.blocking().filter(|_| may_drain)
            && (block.never.is_some() || now.since(block.since) > BLOCKED)
        {
            let doing = if track.phase == TurnPhase::Draining { "drains" } else { "is cordoned" };
            return Some(Stall {
                budget: Some(block.budget.clone()),
                never: block.never.clone(),
                ..stall(block.since, format!("{name} {doing}, {}", block.words()))
            });
        }
        if let Some((pod, end)) = &track.load.lingering
            && may_drain
            && now.since(*end) > LINGERS
        {
            let why =
                format!("{name} drains, {pod} does not go: its grace ended {} ago", brief(now.since(*end)));
            return Some(stall(*end, why));
        }
        if let Some(lapsed) = track.lapsed.filter(|_| track.lapses >= RESTLESS) {
            return Some(stall(lapsed, format!("{name} is unstable: {}", restless(track))));
        }
        let since = if may_drain { track.moved } else { track.since };
        if self.sight.seen(since, now) <= self.late_after(track.phase) {
            return None;
        }
        let what = self.waits_for(track, now);
        let why = match track.phase {
            TurnPhase::Draining => format!("{name} {doing}, and no pod has left since: {what}"),
            phase => format!("{name} {doing} {phase}: {what}"),
        };
        Some(stall(since, why))
    }

    /// Returns how long `phase` may last: three times its 90th percentile, or a default if there are too few samples.
    fn late_after(&self, phase: TurnPhase) -> Duration {
        let default = match phase {
            TurnPhase::Away | TurnPhase::Ready => Duration::from_mins(10),
            _ => Duration::from_mins(5),
        };
        self.usual(phase).map_or(default, |(_, slow)| (slow * LATE).max(LATE_LEAST))
    }

    /// Returns a stall if nodes are pending but none has been updated for too long.
    fn nobody(&self, now: Stamp) -> Option<Stall> {
        const DEFAULT: Duration = Duration::from_mins(30);
        const LEAST_WAIT: Duration = Duration::from_mins(2);
        let members = || self.counted_nodes();
        let left = members().filter(|track| track.phase == TurnPhase::Waiting && !track.was_ill).count();
        if left == 0 || members().any(|track| track.phase.is_in_turn()) || !self.is_roll() {
            return None;
        }
        let since = members().map(|track| track.since.max(track.moved)).max()?;
        let limit = match self.interval(None) {
            Some((_, slow)) if self.samples.len() > LEAST => (slow * (LATE + 1)).max(LEAST_WAIT),
            _ => DEFAULT,
        };
        // A tool that validates the cluster between nodes is probably waiting for the unready pods.
        let held = self.interval(None).map_or(LEAST_WAIT, |(_, slow)| (slow * 2).max(LATE_LEAST));
        let limit = if self.unwell.is_empty() { limit } else { limit.min(held) };
        if self.sight.seen(since, now) <= limit {
            return None;
        }
        let why = format!("no node is being updated; {} to come{}", count(left, "node"), self.held_by());
        Some(Stall { since, node: None, budget: None, why, never: None })
    }

    /// Adds timeline entries for new blocks and for stalls that started or cleared.
    pub(super) fn stalls_told(&mut self, now: Stamp) {
        if !self.is_live {
            return;
        }
        for track in self.tracks.values_mut() {
            let Some(block) = track.load.blocking() else { continue };
            let is_news = block.never.is_some() || now.since(block.since) >= BLOCK_NEWS;
            if !track.phase.is_at_work() || track.is_block_told || !is_news {
                continue;
            }
            let never = block.never.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            let pods = block.pods.first().map(|pod| format!(", {pod} waits")).unwrap_or_default();
            let text = format!("{} is {}{pods}{never}", track.name, block.words());
            let line = track.line(now, Event::Blocked, text);
            track.is_block_told = true;
            self.timeline.push(line);
        }
        let stall = self.stalls(now).into_iter().next();
        let topic = stall.as_ref().map(Stall::topic);
        if topic == self.told {
            return;
        }
        // PDB blocks have their own entries.
        let was_block = self.told.as_ref().is_some_and(|topic| topic.budget.is_some());
        match stall {
            Some(stall) if stall.budget.is_some() => {}
            Some(stall) => {
                let text = format!("stuck: {}", stall.why);
                self.timeline.push(TimelineEntry { at: now, event: Event::Stuck, node: stall.node, text });
            }
            None if self.is_rolling() && !was_block => {
                let text = "it moves again".to_owned();
                self.timeline.push(TimelineEntry { at: now, event: Event::Moving, node: None, text });
            }
            None => {}
        }
        self.told = topic;
    }
}
