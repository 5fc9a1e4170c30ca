//! The console's watch of a rolling update.
//!
//! The domain infers the update from the cluster. This module tracks how far the console has passed it on to
//! three places, so that nothing is repeated: the banner, the log pane and the state directory.

use pitstop_domain::base::shared::Unstored;
use pitstop_domain::observe::impact::AppOutage;
use pitstop_domain::observe::watched_update::{ExpectedLoss, UpdateTarget};
use pitstop_domain::run::guard::StandingPermit;
use pitstop_domain::{ClusterState, Failure, Stamp, UpdatePace, UpdateStage, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The minimum time between writes of the update to disk.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// How often to evaluate a cluster in which nothing changes.
const IDLE_INTERVAL: Duration = Duration::from_mins(2);
/// The minimum time between evaluations of a large cluster.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The serialized names are those of recordings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct UpdateWatch {
    #[serde(rename = "rollout")]
    pub update: WatchedUpdate,
    /// The update that an earlier process saved. The next evaluation adopts it if it describes the same
    /// nodes.
    #[serde(rename = "earlier")]
    pub to_restore: Option<Box<WatchedUpdate>>,
    /// The error that makes the observed state incomplete, if any.
    #[serde(rename = "trouble")]
    pub error: Option<Failure>,
    /// Set by an announcement, and cleared when the user opens the pane or dismisses the banner.
    #[serde(rename = "is_called")]
    pub shows_banner: bool,
    /// The most recent announcement.
    pub announced: Announcement,
    /// How many entries of the timeline the log has received.
    #[serde(rename = "logged")]
    pub logged_entries: u64,
    #[serde(rename = "kept")]
    last_save: LastSave,
    #[serde(default, rename = "looked")]
    evaluated_at: Stamp,
    /// Whether the cluster has changed since then, in a way that can affect the update.
    #[serde(default, rename = "is_news")]
    pub has_pending_changes: bool,
    /// The confirmation for the remedies of the update's mandate.
    #[serde(skip)]
    pub permit: Unstored<Option<StandingPermit>>,
}

/// The most recent write of the update to disk. Recordings store it as a pair.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "(u64, Stamp)", into = "(u64, Stamp)")]
struct LastSave {
    /// How many entries the timeline had.
    entries: u64,
    at: Stamp,
}

impl From<(u64, Stamp)> for LastSave {
    fn from((entries, at): (u64, Stamp)) -> Self {
        Self { entries, at }
    }
}

impl From<LastSave> for (u64, Stamp) {
    fn from(save: LastSave) -> Self {
        (save.entries, save.at)
    }
}

/// A state of an update. The console announces a change from one to another once.
///
/// An update can move between the states any number of times, and finishes as `Ended`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Announcement {
    /// There is no update, or the activity is not yet recognized as one.
    #[default]
    Nothing,
    /// The update is progressing.
    Found,
    /// It is progressing, but a node that it has not reached has a blocking PDB, or a pod that will be
    /// stranded.
    WillBlock,
    /// An application is down or degraded because of it.
    Harmful,
    Stuck,
    Ended,
}

impl UpdateWatch {
    /// Returns whether a tick evaluates the cluster. An idle or large cluster is evaluated less often.
    pub fn is_evaluation_due(&self, cluster: &ClusterState, now: Stamp) -> bool {
        // A node with an old cordon can be drained at any time.
        let is_resolving = self.update.assistance.mandate.is_some();
        let is_idle = self.update.stage == UpdateStage::Idle
            && !self.has_pending_changes
            && cluster.is_live()
            && !is_resolving;
        let interval = if is_idle {
            IDLE_INTERVAL
        } else if self.update.batching(cluster).is_active() {
            BATCH_INTERVAL
        } else {
            Duration::ZERO
        };
        now.since(self.evaluated_at) >= interval
    }

    /// Advances the update to the current state of the cluster.
    pub fn evaluate(&mut self, cluster: &ClusterState, now: Stamp) {
        if let Some(saved) = self.to_restore.take()
            && saved.may_be_restored(&cluster.nodes, now)
        {
            // The earlier process has logged and saved these entries.
            self.logged_entries = saved.timeline.next_index();
            self.last_save = LastSave { entries: saved.timeline.next_index(), at: now };
            self.update.restore(*saved);
        }

        let previous_start = self.update.began();
        self.update.observe(now, cluster);
        self.evaluated_at = now;
        // The first observation is deferred until the pods are listed, and must then be repeated promptly.
        self.has_pending_changes = self.update.last_observed().is_none();

        // A new update has a new timeline.
        if self.update.began() != previous_start {
            self.logged_entries = 0;
            self.last_save.entries = 0;
        }
    }

    /// Returns whether the update has changed since it was saved, and the last write is old enough.
    pub fn is_save_due(&self, now: Stamp) -> bool {
        self.update.began().is_some()
            && self.update.has_changed_since(self.last_save.entries, self.last_save.at)
            && now.since(self.last_save.at) >= SAVE_INTERVAL
    }

    pub fn mark_saved(&mut self, now: Stamp) {
        self.last_save = LastSave { entries: self.update.timeline.next_index(), at: now };
    }

    /// Returns the announcement that matches the state of the update at `now`.
    pub fn due_announcement(&self, now: Stamp) -> Announcement {
        let update = &self.update;
        if !update.is_recognized() {
            return if self.outage().is_some() { Announcement::Harmful } else { Announcement::Nothing };
        }

        match update.stage {
            UpdateStage::Idle => Announcement::Nothing,
            UpdateStage::Ended { .. } => Announcement::Ended,
            UpdateStage::Rolling { .. } => {
                if matches!(update.pace(now), UpdatePace::Stuck(_)) {
                    Announcement::Stuck
                } else if self.outage().is_some() {
                    Announcement::Harmful
                } else if update.unassisted_blocks().next().is_none() && self.lasting_loss().is_none() {
                    Announcement::Found
                } else {
                    Announcement::WillBlock
                }
            }
        }
    }

    /// Returns the worst outage of an update in progress. A run on a single node reports its own.
    pub fn outage(&self) -> Option<&AppOutage> {
        let outage = self.update.worst_outage().filter(|_| self.update.is_rolling())?;
        let node = self.update.track(outage.node.as_ref()?);
        node.is_none_or(|track| !track.is_single_node_run).then_some(outage)
    }

    pub fn lasting_loss(&self) -> Option<&ExpectedLoss> {
        self.update.expected_losses().first().filter(|loss| loss.is_lasting)
    }

    /// Returns the text of the banner, or `None` if it is not shown.
    pub fn banner(&self, now: Stamp) -> Option<String> {
        if self.shows_banner { self.headline(now) } else { None }
    }

    /// Describes the update in one line, for the banner and for notifications.
    pub fn headline(&self, now: Stamp) -> Option<String> {
        let update = &self.update;
        let mut subject = "rolling update".to_owned();
        if let Some(driver) = update.driver() {
            subject.push_str(&format!(" by {driver}"));
        }

        match update.stage {
            UpdateStage::Idle => None,
            UpdateStage::Ended { .. } => Some(format!("{subject} ended: {}", update.describe_outcome())),
            UpdateStage::Rolling { .. } => {
                if let UpdatePace::Stuck(stall) = update.pace(now) {
                    return Some(format!("rolling update {}", stall.describe(now)));
                }
                if update.target != UpdateTarget::Unknown {
                    subject.push_str(&format!(", {}", update.target.describe()));
                }
                let (done, total) = update.progress();
                Some(format!("{subject}: {done}/{total}{}", update.eta_suffix(now)))
            }
        }
    }
}
