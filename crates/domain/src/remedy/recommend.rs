//! Selects the one remedy that every front end recommends.

use super::{Analysis, BlockClass, Condition, NodeChoice, Offer, Remedy};
use crate::base::ids::NodeName;
use crate::base::time::format_duration;
use crate::cluster::owner_status::{OwnerHealth, OwnerStatus};
use crate::cmd;
use crate::health::gate::GateId;
use serde::Serialize;

/// What to do about a block, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Recommendation {
    pub remedy: Remedy,
    /// The remedy's name if pitstop applies it, and otherwise what the user should do.
    pub action: String,
    pub reason: String,
    /// The commands that follow it, in order.
    pub commands: Vec<String>,
}

/// The worst effect of a remedy that moves a pod, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// At most one pod is missing, until its replacement is Ready.
    Brief,
    /// A pod of this or another application is missing while the node is cordoned.
    Shortfall,
    Downtime,
    /// The application is down while the node is cordoned.
    LongDowntime,
    /// Nothing recreates the pod.
    Loss,
}

impl Offer {
    /// Rates a remedy that moves only the PDB's pods. Returns `None` for any other, or if a finding must be
    /// accepted.
    pub fn harm(&self) -> Option<Harm> {
        let is_narrow = self.remedy == Remedy::Restart
            || (self.remedy.moves_pods() && self.remedy != Remedy::DisableEviction);
        let needs_consent = !self.needs.risks.is_empty() || self.objection.is_some();
        let may_work = self.failed_at.is_none() && (self.is_runnable() || self.is_forbidden);
        if !is_narrow || needs_consent || !may_work {
            return None;
        }

        let preempts = self.forecast.as_ref().is_some_and(|forecast| !forecast.preempts.is_empty());
        Some(if self.loses_pod() {
            Harm::Loss
        } else if self.downtime && self.leaves_shortfall() {
            Harm::LongDowntime
        } else if self.downtime {
            Harm::Downtime
        } else if self.leaves_shortfall() || self.deepens_shortfall || preempts {
            Harm::Shortfall
        } else {
            Harm::Brief
        })
    }
}

impl Analysis {
    /// Returns what to do first. This is never a remedy that exposes other pods, leaves the pod to a reboot,
    /// or needs a finding to be accepted.
    pub fn recommendation(&self) -> Option<Recommendation> {
        let chosen = self.advised().or_else(|| self.least_harmful());
        if chosen.is_none()
            && let Some(held) = self.held_by_owner()
        {
            return Some(held);
        }

        let Some((offer, reason)) = chosen.or_else(|| self.fallback()) else { return self.await_update() };
        if let Some(node) = self.node()
            && offer.remedy == Remedy::Wait
            && offer.advice.is_some()
            && self.awaits_drain()
        {
            let action = if self.is_node_schedulable {
                "start the drain, and wait"
            } else {
                "keep a drain running, and wait"
            };
            let commands = vec![cmd!("pitstop drain {}", node)];
            return Some(Recommendation {
                remedy: offer.remedy,
                action: action.to_owned(),
                reason,
                commands,
            });
        }

        let action = if offer.remedy.is_automated() { offer.remedy.to_string() } else { offer.title.clone() };
        Some(Recommendation { remedy: offer.remedy, action, reason, commands: self.commands_for(offer) })
    }

    /// Says what is left for a block ahead of a rolling update, if no surge can prevent it.
    fn await_update(&self) -> Option<Recommendation> {
        if self.pending.is_empty() || !self.is_blocked || !self.is_node_schedulable {
            return None;
        }

        Some(Recommendation {
            remedy: Remedy::Wait,
            action: format!("change the PDB, or resolve it once the update has cordoned {}", self.node()?),
            reason: "a pod that moves now may start on another pending node".to_owned(),
            commands: vec![cmd!("pitstop resolve {}", self.budget)],
        })
    }

    /// Returns whether an operator has yet to see the cordon or the eviction that it acts on.
    fn awaits_drain(&self) -> bool {
        let has = |class| self.findings.iter().any(|finding| finding.class == class);
        let is_unhealthy = self.owner.as_ref().is_some_and(|owner| owner.health == OwnerHealth::Unhealthy);
        let awaits_cordon =
            self.is_node_schedulable && has(BlockClass::OperatorOwned) && !has(BlockClass::RunningJob);
        !is_unhealthy && (awaits_cordon || has(BlockClass::Webhook))
    }

    /// Returns whether `offer` puts data or a quorum at risk, beyond the effect that it states.
    pub fn advises_against(&self, offer: &Offer) -> bool {
        self.objection_to(offer).is_some() || offer.needs.risks.iter().any(|risk| !risk.applies_to_drain())
    }

    fn available(&self) -> impl Iterator<Item = &Offer> {
        let may_work = |offer: &&Offer| offer.first_unmet().is_none() && offer.failed_at.is_none();
        self.offers.iter().filter(may_work).filter(|offer| self.objection_to(offer).is_none())
    }

    /// Returns the nodes among which the user must choose for `offer`, because pitstop cannot see the cordons.
    pub fn open_choice(&self, offer: &Offer) -> Option<&[NodeName]> {
        match &self.node_choice {
            NodeChoice::FirstOf(nodes) if self.is_confined && offer.remedy.moves_pods() => Some(nodes),
            _ => None,
        }
    }

    /// Returns the owner's status if `offer` takes a member away from a system that is not known to be healthy.
    fn objection_to(&self, offer: &Offer) -> Option<&OwnerStatus> {
        let removes_first =
            offer.remedy.moves_pods() && !matches!(offer.remedy, Remedy::Surge | Remedy::Restart);
        self.owner.as_ref().filter(|owner| removes_first && !owner.is_healthy())
    }

    /// Leads to the owner's status, if only that keeps a remedy from being recommended.
    fn held_by_owner(&self) -> Option<Recommendation> {
        let rated = self.offers.iter().filter(|offer| offer.harm().is_some());
        let best = rated.min_by_key(|offer| (offer.is_forbidden, offer.harm(), offer.remedy))?;
        let owner = self.objection_to(best)?;

        let name = format!("{} {}", owner.key.kind, owner.key.name);
        let (action, reason) = if owner.health == OwnerHealth::Unhealthy && best.downtime {
            (
                format!("find out why {name} is unhealthy"),
                format!(
                    "if it cannot recover as it is, add a member, or accept DOWNTIME with {}",
                    best.remedy
                ),
            )
        } else if owner.health == OwnerHealth::Unhealthy {
            (
                format!("postpone the drain until {name} has recovered"),
                "it may not survive the loss of a member".to_owned(),
            )
        } else {
            let condition = if self.is_node_schedulable { " and the node is cordoned" } else { "" };
            (
                format!("check the health of {name}"),
                format!("if it is healthy{condition}, {} moves the pod", best.remedy),
            )
        };
        let remedy = self.offer(Remedy::HandOver)?.remedy;
        Some(Recommendation { remedy, action, reason, commands: vec![owner.command()] })
    }

    fn advised(&self) -> Option<(&Offer, String)> {
        let advised = self.available().filter_map(|offer| Some((offer, offer.advice.clone()?)));
        advised.min_by_key(|(offer, _)| offer.remedy)
    }

    fn least_harmful(&self) -> Option<(&Offer, String)> {
        if self.findings.iter().any(|finding| finding.class == BlockClass::Webhook) {
            return None;
        }

        let allowed = || self.offers.iter().filter(|offer| self.objection_to(offer).is_none());
        let rated = || allowed().filter_map(|offer| Some((offer, offer.harm()?)));
        let (best, harm) = rated().min_by_key(|(offer, harm)| {
            let may_stall =
                offer.forecast.as_ref().is_some_and(|it| it.doubt.is_some() && !it.preempts.is_empty());
            let doubts = [
                may_stall,
                offer.reverted_by.is_some(),
                offer.judged_by.is_some(),
                self.open_choice(offer).is_some(),
            ];
            (offer.is_forbidden, *harm, doubts, offer.remedy)
        })?;

        let mut reason = vec![
            match harm {
                Harm::Brief if matches!(best.remedy, Remedy::Surge | Remedy::Restart) => {
                    "a new pod is Ready before the old one stops"
                }
                Harm::Brief if matches!(best.remedy, Remedy::AllowUnhealthy | Remedy::DeleteUnready) => {
                    "the pod is already down"
                }
                Harm::Brief => "the other members are Ready, and only one pod stops",
                Harm::Shortfall if best.deepens_shortfall => {
                    "it keeps no data, and at least half of its copies stay Ready"
                }
                Harm::Shortfall => "the application stays up, although a pod may have to wait for a node",
                Harm::Downtime | Harm::LongDowntime => "no available remedy avoids the DOWNTIME",
                Harm::Loss => "the pod cannot move, so it is DELETED and you must recreate it",
            }
            .to_owned(),
        ];

        let mut gentler = rated().filter(|(offer, _)| offer.remedy < best.remedy);
        if let Some(tool) = &best.reverted_by {
            reason.push(format!("suspend {tool} first, and resume it afterward"));
        } else {
            reason.extend(gentler.find_map(|(offer, _)| {
                Some(format!("{} may revert {}", offer.reverted_by.as_ref()?, offer.remedy))
            }));
        }

        let mut judged = rated().filter(|(offer, _)| offer.remedy < best.remedy);
        reason.extend(judged.find_map(|(offer, _)| {
            Some(format!("{} may deny the undo of {}", offer.judged_by.as_ref()?, offer.remedy))
        }));
        for offer in &self.offers {
            let Some(ago) = offer.failed_at.map(|at| format_duration(self.at.since(at))) else { continue };
            reason.push(format!("{} failed {ago} ago, so repeat it only after a fix", offer.remedy));
        }
        if self.open_choice(best).is_some() {
            reason.push("for the commands, select the node that is being drained".to_owned());
        }

        if let Some((better, _)) = rated().find(|(_, other)| *other < harm) {
            reason.push(format!("{} is safer, but your role does not allow it", better.remedy));
        }

        let surge = self.offer(Remedy::Surge).filter(|surge| surge.forecast.is_some() && !surge.is_forbidden);
        let unmet = surge.and_then(Offer::first_unmet).map(Condition::unmet_reason);
        if let Some(why) = unmet.or_else(|| surge?.objection.as_deref())
            && best.downtime
        {
            reason.push(format!("no surge: {why}"));
        }
        if self.offer(Remedy::Narrow).is_some() {
            reason.push("until you narrow the PDB, it can block other nodes too".to_owned());
        }
        reason.extend(best.needs.delete_emptydir_data.then(|| "it erases an emptyDir".to_owned()));
        reason.extend(best.first_unmet().map(|denial| format!("you have {}", denial.unmet_reason())));
        Some((best, reason.join("; ")))
    }

    /// Returns what is left if no pod can be moved safely.
    fn fallback(&self) -> Option<(&Offer, String)> {
        let harmless = [Remedy::Capacity, Remedy::Wait, Remedy::HandOver, Remedy::Narrow];
        let offer =
            harmless.iter().find_map(|remedy| self.available().find(|offer| offer.remedy == *remedy))?;
        let narrow = self.offers.iter().filter(|offer| offer.remedy != Remedy::DisableEviction);
        let risks = narrow.flat_map(|offer| &offer.needs.risks);
        let reason = match risks.min_by_key(|risk| risk.finding != GateId::MembersDown) {
            Some(risk) => format!("postpone the drain, because {}", risk.evidence),
            None => "no pod can be moved safely now".to_owned(),
        };
        Some((offer, reason))
    }

    fn commands_for(&self, offer: &Offer) -> Vec<String> {
        if !offer.remedy.is_automated() {
            return offer.commands.clone();
        }

        if let Some(nodes) = self.open_choice(offer) {
            return nodes
                .iter()
                .map(|node| cmd!("pitstop resolve {} --node {}", self.budget, node))
                .collect();
        }

        let mut commands = Vec::from_iter(offer.suspend_command.clone());
        if self.is_confined {
            commands.extend(offer.commands.iter().cloned());
        } else {
            commands.extend(self.pitstop_commands(offer));
        }
        commands.extend(offer.reconciler.as_ref().map(super::reconciler::Reconciler::resume_command));
        commands
    }

    fn pitstop_commands(&self, offer: &Offer) -> Vec<String> {
        let mut commands = Vec::new();
        let apply = match self.choose(offer.remedy).targets.first() {
            _ if !self.pending.is_empty() => {
                cmd!("pitstop resolve {} --remedy {} --ahead", self.budget, offer.remedy)
            }
            Some(target) => {
                if self.is_node_schedulable && offer.remedy.is_mutating() && self.node() == Some(&target.node)
                {
                    commands.push(cmd!("pitstop cordon {}", target.node));
                }
                cmd!("pitstop resolve {} --node {} --remedy {}", self.budget, target.node, offer.remedy)
            }
            None => cmd!("pitstop resolve {} --remedy {}", self.budget, offer.remedy),
        };
        commands.push(apply + &offer.needs.flags());
        commands
    }
}
