//! Derives the availability, impact and warnings of a remedy from the forecast of its steps.

use super::{Condition, Diagnosis, Met, Offer};
use crate::base::text::{abbreviate, join};
use crate::cluster::inspection::Hazard;
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::forecast::drain::{
    ForecastInput, LeftBehind, RemedyForecast, RemedyStep, Replacement, play, quota_shortage,
};
use crate::health::gate::GateId;
use crate::remedy::Remedy;
use crate::remedy::facts::Fetched;
use crate::remedy::impact::{Copies, add_risks, is_interchangeable, members};
use crate::remedy::managers::primary_role;
use std::collections::BTreeSet;

const COMPLETES: &str = "the new pods can start";
const REPLICATION_WARNING: &str = "Ready does not prove that the other members have replicated its data";
const VICTIM_RETURNS: &str = "the pod that it preempts may be rescheduled first";
const MAX_LISTED: usize = 3;

impl Diagnosis<'_> {
    /// A preemption reserves only one node. From another, the victim's successor can repel the pod again.
    fn can_lose_its_place(&self, pod: &PodRow, forecast: &RemedyForecast) -> bool {
        let Ok(cluster) = &self.facts.cluster else { return false };
        let repels = |pod: &PodRow| pod.rules.as_ref().is_some_and(|rules| !rules.apart.is_empty());
        let mut victims =
            forecast.preempts.iter().filter_map(|victim| cluster.pods().rows().get(&victim.pod));
        forecast.replacement == Replacement::Elsewhere && victims.any(|victim| repels(victim) || repels(pod))
    }

    /// Returns why no extra pod like `pod` could start, as far as its namespace shows.
    fn why_no_extra_pod(&self, pod: &PodRow) -> Option<String> {
        let inspection = self.facts.inspection();
        let mut quotas = inspection.quotas.iter().flatten();
        match quotas.find(|quota| !quota_shortage(inspection, quota, pod, 1).is_empty()) {
            Some(quota) => Some(format!("it exceeds ResourceQuota {}", quota.name)),
            None => inspection.start_failure(&pod.key).cloned(),
        }
    }

    pub(super) fn play(&self, steps: &[RemedyStep<'_>]) -> Fetched<RemedyForecast> {
        let cluster = self.facts.cluster.as_ref().map_err(Clone::clone)?;
        Ok(play(&ForecastInput::from_state(cluster, self.facts.now), &self.facts.budget, steps))
    }
}

impl Offer {
    /// Completes the offer of a remedy that starts new pods before the `moved` ones leave.
    pub(super) fn adding_pods(
        mut self,
        diagnosis: &Diagnosis<'_>,
        steps: &[RemedyStep<'_>],
        moved: &[&PodRow],
    ) -> Self {
        let mut forecast = diagnosis.play(steps);
        if let Ok(forecast) = &mut forecast
            && moved.iter().any(|pod| diagnosis.can_lose_its_place(pod, forecast))
        {
            forecast.doubt.get_or_insert_with(|| VICTIM_RETURNS.to_owned());
        }

        let has_claims = moved.iter().any(|pod| !pod.claims.is_empty());
        self.conditions.push(match &forecast {
            Err(_) if let Some(why) = moved.iter().find_map(|pod| diagnosis.why_no_extra_pod(pod)) => {
                Condition::new(COMPLETES, Met::No, format!("a new pod could not start: {why}"))
            }
            Err(why) if has_claims => {
                Condition::new(COMPLETES, Met::No, format!("could not check its volumes: {why}"))
            }
            Ok(RemedyForecast { stall: Some(why), .. }) => {
                Condition::new(COMPLETES, Met::No, format!("a new pod could not start elsewhere: {why}"))
            }
            Ok(RemedyForecast { doubt: Some(why), .. }) | Err(why) => {
                Condition::new(COMPLETES, Met::Unknown, why)
            }
            Ok(_) => Condition::new(COMPLETES, Met::Yes, ""),
        });

        let lacks_quotas =
            diagnosis.facts.cluster.as_ref().is_ok_and(|cluster| cluster.inspection.quotas.is_none());
        self.warn_if(lacks_quotas, "ResourceQuotas could not be listed, and may not allow another pod")
            .with_side_effects(diagnosis, forecast.ok(), moved)
    }

    /// Completes the offer of a remedy that removes the Ready `pod` first, and says for how long it is
    /// missing.
    pub(super) fn removing_one(mut self, diagnosis: &Diagnosis<'_>, pod: &PodRow) -> Self {
        let mut forecast = diagnosis.play(&[RemedyStep::Remove(vec![pod])]);
        if let Ok(forecast) = &mut forecast
            && diagnosis.can_lose_its_place(pod, forecast)
        {
            forecast.ready_after = forecast.lowest_ready;
            forecast.replacement = Replacement::Unclear { why: VICTIM_RETURNS.to_owned() };
        }

        let node = pod.node.as_ref().map_or("its node", |node| node.as_str());
        let until = match forecast.as_ref().map(|forecast| &forecast.replacement) {
            Ok(Replacement::Nowhere { returns: true, .. }) => Some(format!("until {node} is uncordoned")),
            Ok(Replacement::Unclear { .. }) | Err(_) => Some(format!("possibly until {node} is uncordoned")),
            Ok(Replacement::Untested { .. }) => Some("until its new revision is Ready".to_owned()),
            Ok(Replacement::Lost) => Some("until you recreate the pod".to_owned()),
            Ok(Replacement::FailsJob { .. }) => Some("until you run the Job again".to_owned()),
            Ok(other) if other.is_lasting_loss() => Some("until the cause is fixed".to_owned()),
            Ok(_) => None,
        };

        if let Some(until) = &until {
            let healthy = diagnosis.facts.healthy();
            self.effect = format!("{} of {} healthy {until}", healthy - 1, diagnosis.full_size());
        }

        self.deepens_shortfall = Copies::of(diagnosis.facts, pod).is_some_and(|it| it.ready < it.desired);
        let is_down = diagnosis.is_down_without(|other| other.key == pod.key);
        self.downtime_if(is_down, until.as_deref().unwrap_or("until the replacement is Ready"))
            .with_replacements(diagnosis, forecast, &[pod])
    }

    /// Completes the offer of a remedy that removes `pods` at once.
    pub(super) fn removing(self, diagnosis: &Diagnosis<'_>, pods: &[&PodRow]) -> Self {
        self.with_replacements(diagnosis, diagnosis.play(&[RemedyStep::Remove(pods.to_vec())]), pods)
    }

    fn with_replacements(
        mut self,
        diagnosis: &Diagnosis<'_>,
        forecast: Fetched<RemedyForecast>,
        pods: &[&PodRow],
    ) -> Self {
        let covered: Vec<&PodRow> =
            pods.iter().copied().filter(|pod| diagnosis.facts.budget.covers(pod)).collect();
        add_risks(&mut self.needs, diagnosis.facts, &covered);
        if let Some(member) = covered.iter().find(|pod| !is_interchangeable(pod)) {
            let operator = Operator::from_labels(&member.labels).filter(|operator| !operator.has_procedure());
            self.traps.extend(operator.map(|operator| operator.loss.to_owned()));
            if members(diagnosis.facts).len() > 1 {
                self.traps.insert(0, REPLICATION_WARNING.to_owned());
                if let Some(role) = primary_role(&member.labels) {
                    self.effect += &format!("; it is the {role}, so switch over first if you can");
                }
            }
        }

        let start_failure = pods.iter().find_map(|pod| diagnosis.facts.inspection().start_failure(&pod.key));
        match &forecast {
            Err(_) if let Some(why) = start_failure => {
                self.needs.add(GateId::CannotStart, format!("its replacement would not start: {why}"));
            }
            Err(why) => self.conditions.push(Condition::new("the pod can run again", Met::Unknown, why)),
            Ok(RemedyForecast { replacement, .. }) => match loss_finding(replacement) {
                Some(finding) => self.needs.add(finding, replacement.warning().unwrap_or_default()),
                None => self.traps.extend(replacement.warning()),
            },
        }
        self.with_side_effects(diagnosis, forecast.ok(), pods)
    }

    /// Names the data that the remedy discards, and the pods that it could preempt.
    fn with_side_effects(
        mut self,
        diagnosis: &Diagnosis<'_>,
        forecast: Option<RemedyForecast>,
        moved: &[&PodRow],
    ) -> Self {
        // A restart evicts nothing, but the pods that it replaces lose their data too.
        if self.remedy.moves_pods() || self.remedy == Remedy::Restart {
            self.needs.force = moved.iter().any(|pod| pod.owner.is_none());
            self.needs.add_losses(diagnosis.facts.find_losses(moved));
        }
        for pod in moved {
            if let Some(Hazard::DataLoss(why)) = diagnosis.facts.inspection().hazards.get(&pod.key) {
                self = self.require("no data is destroyed", false, why);
            }
        }

        let left = diagnosis.facts.left_behind(moved);
        let erased: BTreeSet<String> =
            left.iter().filter_map(|left| Some(left.empty_dir.as_ref()?.describe_paths())).collect();
        if !erased.is_empty() {
            self.effect += &format!("; discards emptyDir {}", abbreviate(erased, MAX_LISTED));
        }
        let losses = moved.iter().zip(left.iter().map(LeftBehind::warnings)).filter(|(_, it)| !it.is_empty());
        self.traps.extend(
            losses.take(MAX_LISTED).map(|(pod, warnings)| format!("{}: {}", pod.key, join(warnings, "; "))),
        );
        let victims: Vec<_> = forecast.iter().flat_map(|forecast| &forecast.preempts).collect();
        if let Some(victim) = victims.iter().find(|victim| victim.violates.is_some()) {
            self.needs.add(GateId::Preemption, format!("a new pod could preempt {victim}"));
        } else if !victims.is_empty() {
            self.effect += &format!("; could preempt {}", abbreviate(victims, MAX_LISTED));
        }
        Self { forecast, ..self }
    }
}

/// Returns the finding under which a drain reports that a pod would not run again.
fn loss_finding(replacement: &Replacement) -> Option<GateId> {
    match replacement {
        Replacement::Nowhere { returns: false, .. } => Some(GateId::NoNode),
        Replacement::CannotStart { .. } => Some(GateId::CannotStart),
        Replacement::FailsJob { .. } => Some(GateId::JobFails),
        Replacement::Behind { .. } => Some(GateId::BehindAnother),
        _ => None,
    }
}
