//! Tracks the console's view of a rolling update, including what has been announced and persisted.

use crate::domain::report::Report;
use crate::domain::rolling_update::{Aim, RollPace, RollStage, RollingUpdate};
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};

/// The console's state for the rolling update it is watching.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Watch {
    #[serde(rename = "rollout")]
    pub rolling_update: RollingUpdate,
    /// The previous rolling update, if any.
    pub earlier: Option<Box<RollingUpdate>>,
    /// The error that makes the observed state incomplete, if any.
    pub trouble: Option<Report>,
    /// Whether the update was detected, stalled or ended since the user last viewed or dismissed it.
    pub is_called: bool,
    /// The most recent announcement.
    pub announced: RollAnnounced,
    /// The number of the last timeline entry written to the log.
    pub logged: u64,
    /// The number of the last timeline entry that was persisted, and when it was saved.
    pub kept: (u64, Stamp),
    #[serde(default)]
    pub looked: Stamp,
    #[serde(default)]
    pub is_news: bool,
}

/// A state of a rolling update that the console announces to the user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollAnnounced {
    #[default]
    Nothing,
    Found,
    Stuck,
    Ended,
}

impl Watch {
    /// Returns the announcement that matches the state of the rolling update at `now`.
    pub fn due(&self, now: Stamp) -> RollAnnounced {
        if !self.rolling_update.is_roll() {
            return RollAnnounced::Nothing;
        }
        match (self.rolling_update.stage, self.rolling_update.pace(now)) {
            (RollStage::Idle, _) => RollAnnounced::Nothing,
            (RollStage::Ended { .. }, _) => RollAnnounced::Ended,
            (_, RollPace::Stuck(_)) => RollAnnounced::Stuck,
            _ => RollAnnounced::Found,
        }
    }

    /// Returns the text announcing the rolling update, or `None` if there is nothing new to show.
    pub fn announced(&self, now: Stamp) -> Option<String> {
        if !self.is_called {
            return None;
        }
        let by =
            self.rolling_update.driver.as_ref().map(|driver| format!(" by {driver}")).unwrap_or_default();
        let (done, total) = self.rolling_update.progress();
        match self.rolling_update.stage {
            RollStage::Idle => None,
            RollStage::Ended { .. } => {
                Some(format!("rolling update{by} ended: {}", self.rolling_update.ending()))
            }
            RollStage::Rolling { .. } => {
                if let RollPace::Stuck(stall) = self.rolling_update.pace(now) {
                    return Some(format!("rolling update {}", stall.words(now)));
                }
                let aim = Some(&self.rolling_update.aim).filter(|aim| **aim != Aim::Unknown);
                let aim = aim.map(|aim| format!(", {}", aim.words())).unwrap_or_default();
                Some(format!("rolling update{by}{aim}: {done}/{total}{}", self.rolling_update.ends(now)))
            }
        }
    }
}
