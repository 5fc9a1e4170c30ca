//! Decides whether a workload's replica count may be raised, for the surge remedy and for `--surge`.

use super::facts::{Autoscaler, Strategy, Workload};
use super::managers::Ownership;
use crate::cluster::inspection::Scaling;

impl Workload {
    /// Returns why pitstop never writes the workload's replica count.
    pub(super) fn why_unscalable(&self) -> Option<String> {
        let key = &self.key;
        if key.kind == "StatefulSet" {
            let reason = "a StatefulSet would add a new member, and scaling down removes the highest ordinal";
            Some(format!("{key}: {reason}"))
        } else if self.ownership.operator().is_some() {
            Some(format!("an operator manages {key}"))
        } else if !self.is_scalable {
            Some(format!("{key} has no scale subresource that you can read"))
        } else {
            None
        }
    }

    /// Returns why the workload's strategy forbids two copies.
    pub(super) fn why_exclusive(&self) -> Option<&'static str> {
        (self.strategy == Strategy::Recreate).then_some("its strategy is Recreate")
    }

    /// Returns whether its controller is still replacing or removing pods.
    pub fn is_rolling_out(&self) -> bool {
        let rollout = &self.rollout;
        let has_old_pods = self.key.kind == "Deployment" && rollout.updated < rollout.replicas;
        rollout.observed < rollout.generation || rollout.replicas > self.replicas.unwrap_or(0) || has_old_pods
    }

    /// Judges a surge that no user has reviewed, so whatever the remedy only warns about is an obstacle.
    pub fn scaling(&self, autoscaler: Option<&Autoscaler>) -> Scaling {
        Scaling {
            desired: self.replicas.unwrap_or(0),
            max: autoscaler.map(|autoscaler| autoscaler.max),
            obstacle: self.surge_obstacle(autoscaler),
            denial: None,
        }
    }

    fn surge_obstacle(&self, autoscaler: Option<&Autoscaler>) -> Option<String> {
        if let Some(why) = self.why_unscalable() {
            return Some(why);
        }
        // The strategy of a custom kind is unknown.
        if !self.key.as_owner().is_builtin() {
            return Some(format!("an operator manages {}", self.key));
        }
        if let Some(why) = self.why_exclusive() {
            return Some(why.to_owned());
        }
        if let Strategy::Rolling { surge, .. } = self.strategy
            && surge.resolve(self.replicas.unwrap_or(0)) == 0
        {
            return Some("its maxSurge is 0".to_owned());
        }
        if self.is_rolling_out() {
            return Some("it is in the middle of a rollout".to_owned());
        }

        let Some(autoscaler) = autoscaler else { return why_reverted(&self.ownership, "spec.replicas") };
        match autoscaler.ownership.operator() {
            Some(owner) => Some(format!("{} {} manages its autoscaler", owner.kind, owner.name)),
            None => why_reverted(&autoscaler.ownership, "spec.minReplicas"),
        }
    }
}

fn why_reverted(ownership: &Ownership, field: &str) -> Option<String> {
    let manager = ownership.manager_of(&[field])?;
    manager.tool.reverts_changes().then(|| format!("{} would revert {field}", manager.name()))
}
