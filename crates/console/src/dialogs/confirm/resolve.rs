//! The confirmation dialog for a remedy: its preconditions, its impact and how it is undone.

use super::{Choice, ConfirmDialog, Toggle};
use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone, IMPACT};
use pitstop_domain::remedy::{Met, Offer};
use pitstop_domain::{Remedy, Request};

/// Returns the shortcut key for a remedy, which is the same for every PDB. Remedies that pitstop only
/// explains have none.
pub fn shortcut_key(remedy: Remedy) -> Option<char> {
    Some(match remedy {
        Remedy::Wait => '1',
        Remedy::Surge => '2',
        Remedy::Restart => '3',
        Remedy::AllowUnhealthy => '4',
        Remedy::DeleteUnready => '5',
        Remedy::Relax => '6',
        Remedy::SkipPod => '7',
        Remedy::SkipNode => '8',
        Remedy::DeleteHealthy => '9',
        Remedy::DisableEviction => '0',
        Remedy::OutOfService => 'o',
        Remedy::Capacity | Remedy::HandOver | Remedy::Narrow | Remedy::ForceDelete | Remedy::DeleteBudget => {
            return None;
        }
    })
}

/// Rates a remedy: `Bad` if it causes downtime or bypasses a safeguard, `Attention` if it weakens one or
/// could not be verified, and otherwise `Good`.
pub fn risk(offer: &Offer) -> FactTone {
    if offer.downtime || !offer.needs.risks.is_empty() || offer.remedy >= Remedy::DeleteHealthy {
        FactTone::Bad
    } else if offer.remedy.weakens_protection()
        || matches!(offer.remedy, Remedy::DeleteUnready | Remedy::SkipPod)
        || offer.is_uncertain()
    {
        FactTone::Attention
    } else {
        FactTone::Good
    }
}

/// Returns the dialog title, which names the PDB and the remedy.
pub(super) fn title(request: &Request) -> String {
    match (&request.resolve, request.nodes.first()) {
        (Some(resolution), Some(node)) if resolution.remedy == Remedy::OutOfService => {
            format!("Mark {node} out of service now?")
        }
        (Some(resolution), _) => format!("{}: {}?", resolution.budget, resolution.remedy),
        (None, _) => "Resolve?".to_owned(),
    }
}

/// Returns the equivalent `pitstop resolve` command.
pub(super) fn equivalent_command(model: &Model, request: &Request) -> String {
    let Some(resolution) = &request.resolve else { return String::new() };
    let command = match resolution.targets.first() {
        _ if !resolution.pending.is_empty() => {
            pitstop_domain::cmd!(
                "pitstop resolve {} --remedy {} --ahead",
                resolution.budget,
                resolution.remedy
            )
        }
        Some(target) if resolution.targets.len() > 1 => pitstop_domain::cmd!(
            "pitstop resolve {} --remedy {} --node {}",
            resolution.budget,
            resolution.remedy,
            target.node
        ),
        Some(target) => pitstop_domain::cmd!(
            "pitstop resolve {} --remedy {} --pod {}",
            resolution.budget,
            resolution.remedy,
            target.pod
        ),
        None => pitstop_domain::cmd!("pitstop resolve {} --remedy {}", resolution.budget, resolution.remedy),
    };
    command + &offer_of(model, request).map(|offer| offer.needs.flags()).unwrap_or_default()
}

fn offer_of<'a>(model: &'a Model, request: &Request) -> Option<&'a Offer> {
    let resolution = request.resolve.as_ref()?;
    model.analysis(&resolution.budget)?.offer(resolution.remedy)
}

/// Returns the drain options that the remedies need, and have not inherited from the drain that they unblock.
pub(super) fn choices(model: &Model, requests: &[Request]) -> Vec<Choice> {
    let missing = |request: &Request| {
        let is_accepted = |name: &pitstop_domain::GateId| request.accept.contains_key(name.as_str());
        Some(offer_of(model, request)?.needs.without(&request.drain, is_accepted))
    };
    let missing: Vec<_> = requests.iter().filter_map(missing).collect();
    let choice = |toggle, flag: &str, text: &str| Choice {
        toggle,
        flag: flag.to_owned(),
        description: format!("required: {text}"),
        on: false,
        is_needed: true,
        helps: false,
        consents: Vec::new(),
    };

    let mut choices = Vec::new();
    if missing.iter().any(|needs| needs.delete_emptydir_data) {
        choices.push(choice(Toggle::DeleteEmptydirData, "--delete-emptydir-data", "discards emptyDir data"));
    }
    if missing.iter().any(|needs| needs.force) {
        choices.push(choice(Toggle::Force, "--force", "removes a pod that nothing recreates"));
    }
    choices
}

impl ConfirmDialog {
    /// Sets a drain option for all remedies of the dialog.
    pub(super) fn set_remedy_option(&mut self, toggle: Toggle, on: bool) {
        for request in std::iter::once(&mut self.request).chain(&mut self.also) {
            match toggle {
                Toggle::Force => request.drain.force = on,
                Toggle::DeleteEmptydirData => request.drain.delete_emptydir_data = on,
                _ => return,
            }
        }
        for choice in self.choices.iter_mut().filter(|choice| choice.toggle == toggle) {
            choice.on = on;
            choice.is_needed = !on;
        }
    }

    /// Carries over the options that the user has enabled for the remedies in `shown`.
    pub(super) fn with_remedy_options_of(mut self, shown: &Self) -> Self {
        if self.request.resolve.is_some() {
            for choice in shown.choices.iter().filter(|choice| choice.on) {
                self.set_remedy_option(choice.toggle, true);
            }
        }
        self
    }
}

/// Describes the remedy, its target pods and its impact.
pub(super) fn facts(model: &Model, request: &Request) -> Vec<Fact> {
    let Some(resolution) = &request.resolve else { return Vec::new() };
    let sequencing =
        if resolution.rounds() > 1 { "; one pod at a time, waiting for each replacement" } else { "" };
    let offer = offer_of(model, request);
    let title = offer
        .filter(|_| !resolution.pending.is_empty())
        .map_or(resolution.remedy.title(), |offer| &offer.title);
    let mut facts = vec![Fact::plain("remedy", format!("{title}{sequencing}"))];
    for (index, target) in resolution.targets.iter().enumerate() {
        let ready = if target.is_ready { "Ready" } else { "not Ready" };
        let text = format!("{} on {}, {ready}", target.pod, target.node);
        facts.push(Fact::plain(if index == 0 { "pod" } else { "" }, text));
    }
    if resolution.awaits_cordon {
        facts.push(Fact::plain("starts", "when you have confirmed the cordon"));
    }

    match offer {
        Some(offer) => facts.extend(offer_facts(offer)),
        None => {
            facts.push(Fact::with_tone(FactTone::Attention, "checks", "unknown; reopen the PDB's remedies"));
        }
    }
    facts
}

/// Describes a remedy's impact, its unmet or unknown preconditions and its warnings. Satisfied preconditions
/// are only counted.
pub fn offer_facts(offer: &Offer) -> Vec<Fact> {
    let tone = if offer.downtime { FactTone::Bad } else { FactTone::Plain };
    let mut facts = vec![Fact::with_tone(tone, IMPACT, &*offer.effect)];
    for risk in &offer.needs.risks {
        let text = format!("{}; the run stops until you accept {} with O", risk.evidence, risk.finding);
        facts.push(Fact::with_tone(FactTone::Bad, "risk", text));
    }
    if let Some(undo) = offer.undo() {
        facts.push(Fact::plain("undo", undo));
    }

    let (met, unmet): (Vec<_>, Vec<_>) = offer.conditions.iter().partition(|one| one.met == Met::Yes);
    for condition in unmet {
        facts.push(match condition.met {
            Met::No => Fact::with_tone(FactTone::Bad, "not met", condition.unmet_reason()),
            _ => Fact::with_tone(FactTone::Attention, "warning", condition.describe_doubt()),
        });
    }

    if !met.is_empty() {
        facts.push(Fact::with_tone(FactTone::Dim, "checks", format!("{} passed", met.len())));
    }
    for (index, warning) in offer.traps.iter().enumerate() {
        facts.push(Fact::with_tone(FactTone::Attention, if index == 0 { "warning" } else { "" }, &**warning));
    }

    facts
}
