//! Chooses how a workload moves without downtime.

use serde::{Deserialize, Serialize};

/// The largest surge that is offered. Adding more pods than this is impractical during maintenance.
pub const MAX_SURGE: i32 = 2;

/// Returns whether a surge can have raised a count from `before` to `after`. None starts from zero.
pub fn is_surge(before: i32, after: i32) -> bool {
    before >= 1 && (1..=MAX_SURGE).contains(&after.saturating_sub(before))
}

/// A way to start a pod's successor before the pod leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurgeMethod {
    /// Raises the replica count, or the minimum of the autoscaler, for a while.
    Raise,
    /// Restarts the rollout, which replaces every pod.
    Restart,
}

/// Who else decides the count that a surge would raise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CountOwner {
    #[default]
    #[serde(alias = "defaulted")]
    None,
    /// A GitOps tool declares the replica count that an autoscaler sets. It may be configured to ignore that.
    Contested,
    /// Argo CD, Flux or the autoscaler's owner, such as KEDA, would revert it. Holds the evidence.
    Tool(String),
    /// An unknown controller would revert it, and perhaps any other edit. Holds the evidence.
    Controller(String),
}

/// Whether and how a workload may run extra pods for a while.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scaling {
    /// `spec.replicas`.
    pub desired: i32,
    /// The `maxReplicas` of its autoscaler, if it has one.
    pub max: Option<i32>,
    /// Why no extra pod may be started in either way.
    pub obstacle: Option<String>,
    /// The RBAC permission that the user lacks to raise and restore its count.
    pub denial: Option<String>,
    pub count: CountOwner,
    /// Why its rollout must not be restarted.
    pub no_restart: Option<String>,
    /// What the API server has denied in a dry run of a higher count and its undo.
    pub raise_denial: Option<String>,
    /// The same for a restart.
    pub restart_denial: Option<String>,
    /// Whether it is in a rollout that a restart by pitstop may have begun.
    pub is_restarting: bool,
    /// Whether a container has no readiness probe.
    pub lacks_probe: bool,
    /// Whether Helm declares the count that a surge would raise.
    pub is_helm_count: bool,
}

impl Scaling {
    /// Chooses how the workload gets `extra` pods, or returns why it gets none. `may_replace_all` is whether
    /// all its pods have to leave, or the user has agreed to replace them.
    pub fn choose(&self, extra: i32, may_replace_all: bool) -> Result<SurgeMethod, String> {
        if let Some(why) = &self.obstacle {
            return Err(why.clone());
        }

        let mut no_restart = self.why_not_restarted();
        if !may_replace_all {
            no_restart = no_restart.or(Some("some of its pods stay where they are"));
        }

        match (self.why_not_raised(extra), no_restart) {
            (Some(_), None) => Ok(SurgeMethod::Restart),
            (Some(why), Some(no_restart)) => {
                Err(format!("{why}; the remedy restart is not used, because {no_restart}"))
            }
            (None, None) if self.count == CountOwner::Contested => Ok(SurgeMethod::Restart),
            (None, _) => Ok(SurgeMethod::Raise),
        }
    }

    /// Returns why a count that is higher by `extra` would not last, or could not be restored.
    pub fn why_not_raised(&self, extra: i32) -> Option<String> {
        match &self.count {
            CountOwner::Tool(why) | CountOwner::Controller(why) => Some(why.clone()),
            CountOwner::None | CountOwner::Contested if extra == 0 => self.why_over_maximum(0),
            CountOwner::None | CountOwner::Contested => {
                self.why_over_maximum(extra).or(self.raise_denial.clone())
            }
        }
    }

    pub(crate) fn why_over_maximum(&self, extra: i32) -> Option<String> {
        let max = self.max.filter(|max| self.desired + extra > *max)?;
        Some(format!("its autoscaler allows at most {max}"))
    }

    fn why_not_restarted(&self) -> Option<&str> {
        if matches!(self.count, CountOwner::Controller(_)) {
            return Some("that controller may revert it too");
        }
        self.no_restart.as_deref().or(self.restart_denial.as_deref())
    }

    /// Returns whether [`Self::choose`] would find a way if the API server denied nothing.
    pub fn has_way_without_denials(&self, extra: i32, may_replace_all: bool) -> bool {
        let allowed = Self { raise_denial: None, restart_denial: None, ..self.clone() };
        allowed.choose(extra, may_replace_all).is_ok()
    }

    /// Returns whether [`Self::choose`] can choose a restart, so that the permission for one matters.
    pub fn may_restart(&self) -> bool {
        self.choose(MAX_SURGE, true) == Ok(SurgeMethod::Restart)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surge_adds_one_or_two_pods_to_at_least_one() {
        for (before, after) in [(1, 2), (1, 3), (9, 11)] {
            assert!(is_surge(before, after), "{before} to {after}");
        }
        for (before, after) in [(0, 1), (-1, 1), (1, 1), (1, 4), (2, 1), (1, i32::MIN)] {
            assert!(!is_surge(before, after), "{before} to {after}");
        }
    }

    #[test]
    fn rollout_is_restarted_only_if_a_count_would_not_last_and_all_pods_may_go() {
        use SurgeMethod::{Raise, Restart};
        // The choice if a restart is possible, and if it is not.
        let cases = [
            (CountOwner::None, None, 2, Some(Raise), Some(Raise)),
            (CountOwner::None, Some(3), 1, Some(Raise), Some(Raise)),
            (CountOwner::None, Some(3), 2, Some(Restart), None),
            (CountOwner::None, Some(2), 1, Some(Restart), None),
            (CountOwner::Contested, Some(3), 1, Some(Restart), Some(Raise)),
            (CountOwner::Tool(String::new()), None, 1, Some(Restart), None),
            (CountOwner::Controller(String::new()), None, 1, None, None),
        ];
        for (count, max, extra, with_restart, without) in cases {
            let scaling = Scaling { desired: 2, max, count, ..Scaling::default() };
            assert_eq!(scaling.choose(extra, true).ok(), with_restart, "{scaling:?}");
            assert_eq!(scaling.choose(extra, false).ok(), without, "{scaling:?}");

            let paused = Scaling { no_restart: Some(String::new()), ..scaling.clone() };
            assert_eq!(paused.choose(extra, true).ok(), without, "{scaling:?}");
            assert!(Scaling { obstacle: Some(String::new()), ..scaling }.choose(extra, true).is_err());
        }
    }
}
