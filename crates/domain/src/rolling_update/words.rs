//! Formats one-line descriptions of a rolling update, its nodes and its outcome.

use super::fold::FORGET;
use super::phase::TurnPhase;
use super::{Aim, RollEnd, RollPace, RollStage, RollingUpdate, Track};
use crate::text::count;
use crate::time::{Stamp, brief};

/// Formats the time of day in UTC, such as `14:32`.
pub fn hour(at: Stamp) -> String {
    let minutes = at.0.div_euclid(60_000).rem_euclid(1440);
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

impl RollingUpdate {
    /// Returns the header text, such as `rolling 4/12, ends about 14:32`. Without a running update, returns only a
    /// notice about recent crashes, if any.
    pub fn headline(&self, now: Stamp) -> Option<String> {
        if !self.is_rolling() || !self.is_roll() {
            return self.crashes();
        }
        if self.is_guess() {
            return Some(self.lately());
        }
        let (done, total) = self.progress();
        Some(match self.pace(now) {
            RollPace::Stuck(stall) => {
                format!("rolling {done}/{total}, stuck {}", brief(now.since(stall.since)))
            }
            _ => format!("rolling {done}/{total}{}", self.ends(now)),
        })
    }

    /// Formats a suffix such as `, ends about 14:32`, or returns an empty string if there is no estimate.
    pub fn ends(&self, now: Stamp) -> String {
        self.estimate(now)
            .map_or_else(|_| String::new(), |estimate| format!(", ends about {}", hour(estimate.ends)))
    }

    /// Describes recent crashes if more than one node was affected.
    fn crashes(&self) -> Option<String> {
        let now = self.seen.unwrap_or_default();
        let is_late = |track: &&Track| track.done_at.is_some_and(|at| now.since(at) < FORGET);
        let crashed = self.tracks.values().filter(|track| track.turns > 0 && track.has_crashed());
        let number = crashed.filter(is_late).count();
        (number > 1).then(|| format!("{} rebooted by themselves lately", count(number, "node")))
    }

    /// Describes the recent updates, such as `2 nodes were rebooted lately`.
    pub fn lately(&self) -> String {
        let number = self.turned().count();
        let were = if number == 1 { "was" } else { "were" };
        let what = match self.aim {
            Aim::Rebooted => "rebooted",
            Aim::Replaced => "replaced",
            Aim::Turned => "drained",
            _ => "serviced",
        };
        format!("{} {were} {what} lately", count(number, "node"))
    }

    /// Formats the progress by role, such as `control plane 3/3, workers 1/9`.
    pub fn counted(&self) -> String {
        let words =
            self.counts().into_iter().map(|one| format!("{} {}/{}", one.role.word(), one.done, one.total));
        words.collect::<Vec<_>>().join(", ")
    }

    /// Describes the actual or estimated end, such as `about 14:32, 15:10 if slow`, or why there is no estimate.
    pub fn end_words(&self, now: Stamp) -> String {
        if let RollStage::Ended { at, .. } = self.stage {
            return format!("{}: {}", hour(at), self.ending());
        }
        if self.is_guess() {
            return "unknown; nothing says that more nodes follow".to_owned();
        }
        let blocked = matches!(self.pace(now), RollPace::Stuck(_));
        match self.estimate(now) {
            Ok(estimate) => {
                let if_free = if blocked { " if unblocked now" } else { "" };
                let late = hour(estimate.late);
                let slow =
                    if late == hour(estimate.ends) { String::new() } else { format!(", {late} if slow") };
                format!("about {}{if_free}{slow} ({})", hour(estimate.ends), estimate.basis)
            }
            Err(why) => why,
        }
    }

    /// Describes how the update ended, such as `complete: 12 of 12 nodes in 42m`.
    pub fn ending(&self) -> String {
        let RollStage::Ended { began, at, how } = self.stage else { return "it is not over".to_owned() };
        let (done, total) = self.progress();
        let span = brief(at.since(began));
        let names = |phase: TurnPhase| {
            let all = self.in_phase(phase);
            let named = all.iter().take(3).map(|track| {
                let since = track.entered.map(|at| format!(" (since {}Z)", at.time_of_day()));
                format!("{}{}", track.name, since.unwrap_or_default())
            });
            let named = named.collect::<Vec<_>>().join(", ");
            let more = all.len().saturating_sub(3);
            if more > 0 { format!("{named} and {more} more") } else { named }
        };
        let failed = match self.in_phase(TurnPhase::Failed).len() {
            0 => String::new(),
            number => format!("; {} failed: {}", count(number, "node"), names(TurnPhase::Failed)),
        };
        let of = format!("{done} of {} in {span}", count(total, "node"));
        match how {
            RollEnd::Complete => format!("complete: {of}"),
            RollEnd::Failed => format!("ended with failures: {of}{failed}"),
            RollEnd::Stopped => {
                let left = self.in_phase(TurnPhase::Waiting).len();
                let were = if self.names_the_rest() { "are left" } else { "not done" };
                format!("stopped: {of}; {} {were}{failed}", count(left, "node"))
            }
        }
    }

    /// Describes the node versions while no update is running.
    pub fn idle_words(&self) -> String {
        let members = self.members();
        let nodes = count(members.len(), "node");
        let mut versions: Vec<(&str, usize)> = Vec::new();
        for track in &members {
            match versions.iter_mut().find(|(version, _)| *version == track.now.version) {
                Some((_, number)) => *number += 1,
                None => versions.push((&track.now.version, 1)),
            }
        }
        match versions.as_slice() {
            [] => "no nodes are known yet".to_owned(),
            [(version, _)] => {
                let crashes = self.crashes().map(|words| format!("; {words}")).unwrap_or_default();
                format!("no rolling update: {nodes}, all at {version}{crashes}")
            }
            mixed => {
                let mixed = mixed.iter().map(|(version, number)| format!("{number} at {version}"));
                let mixed = mixed.collect::<Vec<_>>().join(", ");
                format!("versions are mixed ({mixed}), and no node is being updated")
            }
        }
    }

    /// Describes what a node is waiting for or, once it is done, what changed. May be empty.
    pub fn waits_for(&self, track: &Track, now: Stamp) -> String {
        match track.phase {
            TurnPhase::Waiting => waiting(track),
            TurnPhase::Cordoned | TurnPhase::Draining => moving(track, now),
            TurnPhase::Away | TurnPhase::Failed => self.away(track, now),
            TurnPhase::Back | TurnPhase::Ready if track.lapses > 0 => restless(track),
            TurnPhase::Back => {
                let what = track.turn.words(&track.now);
                format!("not Ready yet: {what}{}", self.usually(track))
            }
            TurnPhase::Ready => match &track.marks.at_work {
                Some(mark) => mark.clone(),
                None if track.holder.is_none() => "takes pods again; the last check runs".to_owned(),
                None => "still cordoned".to_owned(),
            },
            TurnPhase::Done => {
                let mut words = track.start.words(&track.now);
                if track.flaps > 0 {
                    words = format!("flapped {}; {words}", times(track.flaps));
                }
                if let Some(old) = &track.replaces {
                    words = format!("for {old}: {words}");
                }
                words
            }
        }
    }

    fn away(&self, track: &Track, now: Stamp) -> String {
        if let (TurnPhase::Failed, Some(mark)) = (track.phase, &track.marks.failed) {
            return mark.clone();
        }
        let what = if track.is_gone {
            "removed".to_owned()
        } else if track.turn.is_anew(&track.now) {
            format!("not Ready: {}", track.turn.words(&track.now))
        } else {
            let state = match track.readiness {
                crate::node::Readiness::Unknown => "its kubelet is silent",
                _ => "NotReady",
            };
            state.to_owned()
        };
        let for_long = match track.phase {
            TurnPhase::Failed => {
                let away = track.spent.get(&TurnPhase::Away).copied().unwrap_or_default();
                format!("did not come back for {}: ", brief(away + track.in_phase(now)))
            }
            _ => String::new(),
        };
        let usual = match self.usual(TurnPhase::Away) {
            Some((median, _)) if track.is_gone => format!("; the new node usually takes {}", brief(median)),
            None if track.is_gone => "; a new node is to come".to_owned(),
            _ => self.usually(track),
        };
        format!("{for_long}{what}{usual}")
    }

    /// Formats a suffix such as `, usually 45s`.
    fn usually(&self, track: &Track) -> String {
        let phase = if track.phase == TurnPhase::Failed { TurnPhase::Away } else { track.phase };
        self.usual(phase).map(|(median, _)| format!(", usually {}", brief(median))).unwrap_or_default()
    }
}

/// Describes how often the node lost readiness after returning.
pub(super) fn restless(track: &Track) -> String {
    let is = if track.phase == TurnPhase::Ready { "Ready now, but " } else { "" };
    format!("{is}stopped being Ready {} since its return", times(track.lapses))
}

fn waiting(track: &Track) -> String {
    if track.was_ill {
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
        (flaps, _) => format!("flapped {}", times(flaps)),
    }
}

fn moving(track: &Track, now: Stamp) -> String {
    let load = &track.load;
    if !load.is_known {
        return "its pods are unknown".to_owned();
    }
    let pods = |number: u64, verb: (&str, &str)| {
        let verb = if number == 1 { verb.0 } else { verb.1 };
        format!("{} {verb}", count(usize::try_from(number).unwrap_or(usize::MAX), "pod"))
    };
    if let Some(block) = &load.block {
        let is_all = load.free == 0 && load.leaving == 0;
        let span = now.since(block.since);
        let since = if span.as_secs() > 0 { format!(" for {}", brief(span)) } else { String::new() };
        let words =
            if load.free > 0 { format!("will be blocked by {}", block.cause()) } else { block.words() };
        return match (is_all, load.leaving) {
            (true, _) => format!("{words}{since}"),
            (false, 0) => words,
            (false, leaving) => format!("{words}{since}; {}", pods(leaving, ("leaves", "leave"))),
        };
    }
    if load.leaving > 0 {
        let grace = match load.grace_ends {
            Some(end) if end > now => format!(", grace up to {}", brief(end.since(now))),
            _ => ", grace over".to_owned(),
        };
        return format!("{}{grace}", pods(load.leaving, ("leaves", "leave")));
    }
    match (track.phase, load.left) {
        (TurnPhase::Draining, 0) => "drained, waits for its restart".to_owned(),
        (_, 0) => "nothing has to move".to_owned(),
        (_, left) => pods(left, ("has to move", "have to move")),
    }
}

/// Formats a count as `once` or `N times`.
pub(super) fn times(number: u32) -> String {
    if number == 1 { "once".to_owned() } else { format!("{number} times") }
}
