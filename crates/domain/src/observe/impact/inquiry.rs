//! Requests what the pods of an application do not show: its desired size, and the Events of a pod.

use super::replica::PROBATION;
use super::{AppQuery, AppReading};
use crate::base::ids::{PodKey, Text};
use crate::base::time::Stamp;
use crate::cluster::workload::apps::Application;
use crate::observe::timing::BLIP;
use std::time::Duration;

const READ_INTERVAL: Duration = Duration::from_secs(15);
/// The interval while a replica has no pod, because a scale-down then changes none.
const VACANT_READ_INTERVAL: Duration = Duration::from_secs(2);
/// A controller creates a successor within this time, which saves the request.
const SUCCESSOR_DELAY: Duration = Duration::from_millis(300);

/// The desired size, as far as it was read after the latest loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Size {
    Awaited,
    Known(usize),
    Unavailable,
}

/// Why an application is read, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A scale-down that is soon reversed leaves no trace, so this cannot wait for a successor.
    PossibleScaleDown,
    Vacancy,
    /// A moved pod is not Ready yet. An ordinary move ends before the first request.
    SlowMove,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Inquiry {
    /// When a replica last lost its pod. An older reading of the size is outdated.
    pub vacated_at: Stamp,
    /// The pod whose Events may explain why it does not start.
    pub suspect: Option<PodKey>,
    pub is_failing: bool,
    queried_at: Option<Stamp>,
    pub reading: Option<AppReading>,
}

impl Inquiry {
    pub fn current_reading(&self) -> Option<&AppReading> {
        self.reading.as_ref().filter(|reading| reading.query.at >= self.vacated_at)
    }

    pub fn desired(&self) -> Option<usize> {
        self.current_reading()?.desired
    }

    pub fn size(&self, now: Stamp) -> Size {
        match self.current_reading() {
            Some(reading) => reading.desired.map_or(Size::Unavailable, Size::Known),
            None if now.since(self.vacated_at) >= BLIP => Size::Unavailable,
            None => Size::Awaited,
        }
    }

    pub fn due(&self, need: Need, now: Stamp) -> Stamp {
        let is_urgent = need != Need::SlowMove && now.since(self.vacated_at) < PROBATION;
        match self.queried_at.filter(|at| *at >= self.vacated_at) {
            None if need == Need::PossibleScaleDown => self.vacated_at,
            None if is_urgent || self.is_failing => self.vacated_at.plus(SUCCESSOR_DELAY),
            None => self.vacated_at.plus(READ_INTERVAL),
            Some(at) => at.plus(if is_urgent { VACANT_READ_INTERVAL } else { READ_INTERVAL }),
        }
    }

    pub fn query(&mut self, app: Application, api_version: Option<Text>, now: Stamp) -> AppQuery {
        self.queried_at = Some(now);
        let is_overdue = now.since(self.vacated_at) >= READ_INTERVAL || self.is_failing;
        AppQuery {
            app,
            api_version,
            pod: self.suspect.clone().filter(|_| is_overdue),
            origin: None,
            at: now,
            wants_own_restart: false,
        }
    }

    /// Stores an answer, unless a later one has overtaken it. Returns whether it was stored.
    pub fn apply(&mut self, reading: &AppReading) -> bool {
        let is_newest = self.reading.as_ref().is_none_or(|known| known.query.at <= reading.query.at);
        if is_newest {
            self.reading = Some(reading.clone());
        }
        is_newest
    }
}
