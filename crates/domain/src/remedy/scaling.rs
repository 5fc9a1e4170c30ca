//! What a workload must be like to move without downtime. `--surge` and the remedies `surge` and `restart` all
//! take their conditions from here.

use super::facts::{Autoscaler, Strategy, Workload};
use super::managers::{DeployTool, Ownership};
use crate::cluster::budget::Amount;
use crate::cluster::temporary_change::{EditTrace, TemporaryChange};
use crate::cluster::workload::scaling::{CountOwner, Scaling, SurgeMethod};

/// The annotation by which a workload asks never to run a second copy.
pub const NO_SURGE: &str = "pitstop.dev/no-surge";

/// How a workload stands to one requirement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Met,
    /// It would work, but the workload shows that it should not be done. Only a user who names the remedy
    /// overrules that.
    Unwanted,
    Impossible,
}

pub(super) struct Requirement {
    pub what: &'static str,
    pub fit: Fit,
    /// May be empty if the requirement is met.
    pub evidence: String,
}

impl Requirement {
    /// Creates a requirement that is met unless there is an `obstacle`.
    fn unless(what: &'static str, obstacle: Option<String>, otherwise: Fit) -> Self {
        match obstacle {
            Some(evidence) => Self { what, fit: otherwise, evidence },
            None => Self { what, fit: Fit::Met, evidence: String::new() },
        }
    }
}

impl Workload {
    /// Returns whether its controller is still replacing or removing pods.
    pub fn is_rolling_out(&self) -> bool {
        let rollout = &self.rollout;
        let has_old_pods = self.key.kind == "Deployment" && rollout.updated < rollout.replicas;
        rollout.observed < rollout.generation || rollout.replicas > self.replicas.unwrap_or(0) || has_old_pods
    }

    /// Judges the workload for a move that no user reviews.
    pub fn scaling(&self, autoscaler: Option<&Autoscaler>) -> Scaling {
        let mut scaling = self.reviewed_scaling(autoscaler);
        // The strategy of a custom kind is unknown.
        if scaling.obstacle.is_none() && !self.key.as_owner().is_builtin() {
            scaling.obstacle = Some(format!("an operator manages {}", self.key));
        }
        scaling
    }

    /// Judges the workload for a recommendation.
    pub(super) fn reviewed_scaling(&self, autoscaler: Option<&Autoscaler>) -> Scaling {
        let first_unmet = |way| {
            let unmet = self.requirements(way).into_iter().find(|requirement| requirement.fit != Fit::Met);
            unmet.map(|requirement| requirement.evidence)
        };

        let (edited, field) = self.count_field(autoscaler);
        let template_keeper = self.ownership.reverter_of("spec.template");
        Scaling {
            desired: self.replicas.unwrap_or(0),
            max: autoscaler.map(|autoscaler| autoscaler.max),
            obstacle: first_unmet(SurgeMethod::Raise),
            count: self.count_owner(autoscaler),
            no_restart: first_unmet(SurgeMethod::Restart)
                .or(template_keeper.map(|tool| format!("{} would revert that too", tool.name()))),
            is_restarting: self.is_rolling_out() && self.ownership.is_restarted_by_pitstop(),
            lacks_probe: !self.has_probe,
            is_helm_count: edited
                .manager_of(&[field])
                .is_some_and(|manager| manager.tool == DeployTool::Helm),
            ..Scaling::default()
        }
    }

    /// Returns the edit that would give the workload `extra` pods.
    pub fn surge_change(&self, extra: i32) -> TemporaryChange {
        let before = self.replicas.unwrap_or(0);
        let (ours, trace) = (before + extra, Box::default());
        match &self.autoscaler {
            Ok(Some(it)) => {
                TemporaryChange::HpaRaised { autoscaler: it.key.clone(), before: it.min, ours, trace }
            }
            _ => TemporaryChange::OwnerScaled { owner: self.key.clone(), before, ours, trace },
        }
    }

    /// Returns the edit that would restart its rollout at the time `stamp`.
    pub fn restart_change(&self, stamp: String) -> TemporaryChange {
        TemporaryChange::Restarting {
            owner: self.key.clone(),
            before: self.restarted_at.clone(),
            ours: stamp,
            trace: Box::new(EditTrace { release: self.release.clone(), ..EditTrace::default() }),
        }
    }

    /// Returns what the workload must be like to move in this way, apart from who may revert the edit.
    pub(super) fn requirements(&self, way: SurgeMethod) -> Vec<Requirement> {
        let overlap = Requirement::unless("it may run a second copy", self.why_single(), Fit::Unwanted);
        match way {
            SurgeMethod::Raise => {
                let mut recreates = None;
                if self.strategy == Strategy::Recreate {
                    recreates = Some("its strategy is Recreate".to_owned());
                }
                vec![
                    Requirement::unless("its count can be raised", self.why_unscalable(), Fit::Impossible),
                    Requirement::unless("its strategy is not Recreate", recreates, Fit::Impossible),
                    overlap,
                    self.check_rollout(!self.is_rolling_out()),
                ]
            }
            SurgeMethod::Restart => {
                let mut paused = None;
                if self.rollout.is_paused {
                    paused = Some("its rollout is paused".to_owned());
                }
                vec![
                    self.check_strategy(),
                    overlap,
                    // A rollout removes the pods that are not available first.
                    self.check_rollout(self.is_rolled_out()),
                    Requirement::unless("its rollout is not paused", paused, Fit::Impossible),
                ]
            }
        }
    }

    /// Returns why pitstop never writes the workload's replica count.
    fn why_unscalable(&self) -> Option<String> {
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

    /// Returns what shows that an extra pod must not run beside the others.
    fn why_single(&self) -> Option<String> {
        if self.is_opted_out {
            Some(format!("it has the annotation {NO_SURGE}"))
        } else if let Some(volume) = &self.lasting_volume {
            Some(format!("it has {volume}"))
        } else if matches!(self.strategy, Strategy::Rolling { .. }) && self.max_surge() == 0 {
            Some("its maxSurge is 0".to_owned())
        } else {
            None
        }
    }

    /// Returns how many extra pods a rollout may run.
    pub(super) fn max_surge(&self) -> i32 {
        match self.strategy {
            Strategy::Rolling { surge, .. } => surge.resolve(self.replicas.unwrap_or(0)),
            Strategy::Recreate | Strategy::InPlace | Strategy::OnDelete | Strategy::None => 0,
        }
    }

    /// As in `deployment_util.go`, a percentage rounds up for `maxSurge` and down for `maxUnavailable`.
    fn check_strategy(&self) -> Requirement {
        let what = "the rollout adds a pod before removing one";
        let (surge, unavailable) = match self.strategy {
            Strategy::Rolling { surge, unavailable } if self.key.kind == "Deployment" => (surge, unavailable),
            Strategy::Recreate => {
                return Requirement::unless(
                    what,
                    Some("its strategy is Recreate".to_owned()),
                    Fit::Impossible,
                );
            }
            _ => {
                return Requirement::unless(what, Some("it is not a Deployment".to_owned()), Fit::Impossible);
            }
        };

        let max_surge = self.max_surge();
        let max_unavailable = match unavailable {
            Amount::Pods(count) => count,
            Amount::Percent(percent) => percent.saturating_mul(self.replicas.unwrap_or(0)).div_euclid(100),
        };
        let limits =
            format!("maxSurge {surge} = {max_surge}, maxUnavailable {unavailable} = {max_unavailable}");
        if max_surge >= 1 && max_unavailable == 0 {
            return Requirement { what, fit: Fit::Met, evidence: limits };
        }
        Requirement { what, fit: Fit::Impossible, evidence: format!("its strategy has {limits}") }
    }

    fn check_rollout(&self, is_complete: bool) -> Requirement {
        let what = "its last rollout is complete";
        let (rollout, desired) = (&self.rollout, self.replicas.unwrap_or(0));
        let counts =
            format!("{} updated, {} available, {desired} desired", rollout.updated, rollout.available);
        if is_complete {
            return Requirement { what, fit: Fit::Met, evidence: counts };
        }
        Requirement { what, fit: Fit::Impossible, evidence: format!("its rollout is incomplete: {counts}") }
    }

    /// Returns the field that a surge would raise, with the ownership of its object.
    pub(super) fn count_field<'a>(
        &'a self,
        autoscaler: Option<&'a Autoscaler>,
    ) -> (&'a Ownership, &'static str) {
        match autoscaler {
            Some(autoscaler) => (&autoscaler.ownership, "spec.minReplicas"),
            None => (&self.ownership, "spec.replicas"),
        }
    }

    /// Returns who else decides the count that a surge would raise.
    fn count_owner(&self, autoscaler: Option<&Autoscaler>) -> CountOwner {
        let (edited, field) = self.count_field(autoscaler);
        if let Some(owner) = autoscaler.and_then(|autoscaler| autoscaler.ownership.operator()) {
            return CountOwner::Tool(format!("{} {} manages its autoscaler", owner.kind, owner.name));
        }
        if let Some(manager) = edited.reverter_of(field) {
            let why = format!("{} would revert {field}", manager.name());
            return if manager.tool.is_gitops() {
                CountOwner::Tool(why)
            } else {
                CountOwner::Controller(why)
            };
        }

        let declarer = self.ownership.reverter_of("spec.replicas");
        if declarer.is_some_and(|manager| manager.tool.is_gitops()) {
            CountOwner::Contested
        } else {
            CountOwner::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::budget::Amount::{Percent, Pods};
    use crate::remedy::fixtures::{autoscaler, deployment, key};

    type Edit = fn(&mut Workload);

    fn managed(field: &str, manager: &str) -> Ownership {
        Ownership { managers: [(field.to_owned(), vec![manager.to_owned()])].into(), ..Ownership::default() }
    }

    #[test]
    fn only_a_gradual_rollout_survives_a_restart() {
        for (strategy, survives) in [
            (Strategy::Rolling { surge: Pods(1), unavailable: Percent(25) }, true),
            (Strategy::Rolling { surge: Pods(1), unavailable: Percent(100) }, false),
            (Strategy::InPlace, true),
            (Strategy::Recreate, false),
            (Strategy::OnDelete, false),
        ] {
            assert_eq!(Workload { strategy, ..deployment(3) }.survives_restart(), survives, "{strategy:?}");
        }
    }

    #[test]
    fn each_obstacle_prevents_a_surge_or_a_restart() {
        // Whether the count may be raised, and whether the rollout may be restarted.
        let cases: [(Edit, _); 16] = [
            (|_| (), (true, true)),
            (|it| it.strategy = Strategy::Rolling { surge: Pods(1), unavailable: Pods(1) }, (true, false)),
            (
                |it| it.strategy = Strategy::Rolling { surge: Percent(1), unavailable: Percent(33) },
                (true, true),
            ),
            (
                |it| it.strategy = Strategy::Rolling { surge: Pods(1), unavailable: Percent(34) },
                (true, false),
            ),
            (|it| it.strategy = Strategy::Rolling { surge: Pods(0), unavailable: Pods(1) }, (false, false)),
            (|it| it.strategy = Strategy::Recreate, (false, false)),
            (|it| it.rollout.is_paused = true, (true, false)),
            (|it| it.rollout.available = 2, (true, false)),
            (|it| it.rollout.updated = 2, (false, false)),
            (|it| it.rollout.replicas = 4, (false, false)),
            (|it| it.rollout.generation += 1, (false, false)),
            (|it| it.is_opted_out = true, (false, false)),
            (|it| it.lasting_volume = Some(String::new()), (false, false)),
            (|it| it.key = key("apps/v1", "StatefulSet", "web"), (false, false)),
            (|it| it.key = key("argoproj.io/v1alpha1", "Rollout", "web"), (false, false)),
            (|it| it.ownership = managed("spec.template", "argocd-controller"), (true, false)),
        ];
        for (index, (edit, expected)) in cases.into_iter().enumerate() {
            let mut workload = deployment(3);
            edit(&mut workload);
            let scaling = workload.scaling(None);
            assert_eq!((scaling.obstacle.is_none(), scaling.no_restart.is_none()), expected, "{index}");
        }
    }

    #[test]
    fn owner_of_the_count_is_that_of_the_field_which_a_surge_edits() {
        let owner = |of_replicas: &str, of_minimum: Option<&str>| {
            let workload = Workload { ownership: managed("spec.replicas", of_replicas), ..deployment(1) };
            let with_owner =
                |name| Autoscaler { ownership: managed("spec.minReplicas", name), ..autoscaler(None, 3) };
            workload.count_owner(of_minimum.map(with_owner).as_ref())
        };
        let is_helm_count = |manager| {
            Workload { ownership: managed("spec.replicas", manager), ..deployment(1) }
                .scaling(None)
                .is_helm_count
        };
        assert_eq!(["helm", "kubectl"].map(is_helm_count), [true, false]);
        assert_eq!(owner("helm", None), CountOwner::None);
        assert_eq!(owner("helm", Some("helm")), CountOwner::None);
        assert_eq!(owner("db-operator", Some("helm")), CountOwner::None);
        assert_eq!(owner("argocd-controller", Some("helm")), CountOwner::Contested);
        assert!(matches!(owner("argocd-controller", None), CountOwner::Tool(_)));
        assert!(matches!(owner("helm", Some("kustomize-controller")), CountOwner::Tool(_)));
        assert!(matches!(owner("db-operator", None), CountOwner::Controller(_)));
    }

    #[test]
    fn restart_is_complete_only_by_a_current_status() {
        let cases: [(Edit, _); 5] = [
            (|_| (), true),
            (|it| it.rollout.generation += 1, false),
            (|it| it.rollout.updated = 2, false),
            (|it| (it.rollout.replicas, it.rollout.available) = (4, 3), false),
            (|it| (it.rollout.replicas, it.rollout.available) = (4, 4), true),
        ];
        for (edit, expected) in cases {
            let mut workload = deployment(3);
            edit(&mut workload);
            assert_eq!(workload.has_replaced_pods(), expected, "{:?}", workload.rollout);
        }
    }
}
