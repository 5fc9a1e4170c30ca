//! Tracks the console's view of a rolling update, including what has been announced and persisted.

use pitstop_domain::rolling_update::UpdateTarget;
use pitstop_domain::{Failure, RollPace, RollStage, RollingUpdate, Stamp};
use serde::{Deserialize, Serialize};

/// The console's state for the rolling update it is watching.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RollWatch {
    #[serde(rename = "rollout")]
    pub rolling_update: RollingUpdate,
    /// The previous rolling update, if any.
    pub earlier: Option<Box<RollingUpdate>>,
    /// The error that makes the observed state incomplete, if any.
    #[serde(rename = "trouble")]
    pub error: Option<Failure>,
    /// Whether the update was detected, stalled or ended since the user last viewed or dismissed it.
    pub is_called: bool,
    /// The most recent announcement.
    pub announced: RollAnnouncement,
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
pub enum RollAnnouncement {
    #[default]
    Nothing,
    Found,
    WillBlock,
    Stuck,
    Ended,
}

impl RollWatch {
    /// Returns the announcement that matches the state of the rolling update at `now`.
    pub fn due_announcement(&self, now: Stamp) -> RollAnnouncement {
        if !self.rolling_update.is_roll() {
            return RollAnnouncement::Nothing;
        }
        match (self.rolling_update.stage, self.rolling_update.pace(now)) {
            (RollStage::Idle, _) => RollAnnouncement::Nothing,
            (RollStage::Ended { .. }, _) => RollAnnouncement::Ended,
            (_, RollPace::Stuck(_)) => RollAnnouncement::Stuck,
            _ if !self.rolling_update.expected_blocks().is_empty() => RollAnnouncement::WillBlock,
            _ => RollAnnouncement::Found,
        }
    }

    /// Returns the text announcing the rolling update, or `None` if there is nothing new to show.
    pub fn banner(&self, now: Stamp) -> Option<String> {
        if !self.is_called {
            return None;
        }
        let by_driver =
            self.rolling_update.driver.as_ref().map(|driver| format!(" by {driver}")).unwrap_or_default();
        let (done, total) = self.rolling_update.progress();
        match self.rolling_update.stage {
            RollStage::Idle => None,
            RollStage::Ended { .. } => {
                Some(format!("rolling update{by_driver} ended: {}", self.rolling_update.describe_outcome()))
            }
            RollStage::Rolling { .. } => {
                if let RollPace::Stuck(stall) = self.rolling_update.pace(now) {
                    return Some(format!("rolling update {}", stall.describe(now)));
                }
                let target =
                    Some(&self.rolling_update.aim).filter(|target| **target != UpdateTarget::Unknown);
                let target = target.map(|target| format!(", {}", target.describe())).unwrap_or_default();
                Some(format!(
                    "rolling update{by_driver}{target}: {done}/{total}{}",
                    self.rolling_update.eta_suffix(now)
                ))
            }
        }
    }
}
