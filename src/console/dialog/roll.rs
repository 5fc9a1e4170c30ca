//! The confirmation dialog for a roll: its nodes, their order and their concurrency.

use super::{Fact, FactTone};
use crate::console::model::Model;
use crate::domain::guard::Request;
use crate::domain::ids::NodeName;
use crate::domain::roll::{RollAction, RollGroup, RollOptions, Turn, order, up_to_date};
use crate::domain::text::count;
use crate::domain::time::brief;
use crate::domain::upgrade::done_before;

const NAMES: usize = 4;

fn turns(model: &Model, request: &Request, options: &RollOptions) -> Vec<Turn> {
    let cluster = &model.known.cluster;
    let skipped = up_to_date(&options.action, &request.nodes, cluster);
    order(options, &request.nodes, cluster).into_iter().filter(|turn| !skipped.contains(&turn.node)).collect()
}

fn named(turns: &[&Turn]) -> String {
    let names: Vec<&str> = turns.iter().take(NAMES).map(|turn| turn.node.as_str()).collect();
    let more = turns.len().saturating_sub(NAMES);
    if more > 0 { format!("{} and {more} more", names.join(", ")) } else { names.join(", ") }
}

/// Returns the dialog title, such as `Reboot 3 nodes, one after the other?`.
pub(super) fn title(request: &Request) -> String {
    let nodes = count(request.nodes.len(), "node");
    match request.roll.as_ref().map(|roll| &roll.action) {
        None | Some(RollAction::Reboot) => format!("Reboot {nodes}, one after the other?"),
        Some(RollAction::DrainOnly) => format!("Drain {nodes}, one after the other?"),
        Some(RollAction::Upgrade(upgrade)) => {
            format!("Upgrade {nodes} to {}, one after the other?", upgrade.to)
        }
        Some(RollAction::Command(name)) => format!("Run {name} for {nodes}, one after the other?"),
    }
}

/// Describes the roll's impact, its node groups and what an abort undoes.
pub(super) fn facts(model: &Model, request: &Request) -> Vec<Fact> {
    let options = request.roll.as_deref().cloned().unwrap_or_default();
    let turns = turns(model, request, &options);
    let of = |group: RollGroup| turns.iter().filter(move |turn| turn.group == group).collect::<Vec<_>>();
    let (masters, canary, workers) =
        (of(RollGroup::ControlPlane), of(RollGroup::Canary), of(RollGroup::Workers));
    let mut facts = Vec::new();
    if !masters.is_empty() {
        let words =
            format!("{}: one at a time, then {}", named(&masters), brief(options.control_plane_interval));
        facts.push(Fact::plain("first", words));
    }
    if let Some(first) = canary.first() {
        let words = format!("{} alone; then you decide", first.node);
        facts.push(Fact::plain("canary", words));
    }
    if !workers.is_empty() {
        let words = format!(
            "{}: at most {} away at a time, then {}",
            named(&workers),
            options.max_unavailable,
            brief(options.node_interval)
        );
        facts.push(Fact::plain("workers", words));
    }
    facts.extend(super::confirm::outage(request));
    let impact = match options.action {
        RollAction::Reboot => "Drains, reboots and checks one node after the other",
        RollAction::DrainOnly => "Drains one node after the other; they stay cordoned",
        RollAction::Upgrade(_) => "Drains, upgrades and checks one node after the other",
        RollAction::Command(_) => "Runs the command for one node after the other",
    };
    facts.insert(0, Fact::plain("impact", impact));
    let undo = match options.action {
        RollAction::Reboot => "An abort undoes everything but a reboot",
        RollAction::DrainOnly => "An abort uncordons the nodes; pods stay where they went",
        RollAction::Command(_) => "What a command did stays",
        RollAction::Upgrade(_) => "No rollback: fix the cause, then run it again",
    };
    facts.push(Fact::toned(FactTone::Attention, "undo", undo));
    if let RollAction::Upgrade(upgrade) = &options.action {
        let context = &model.setup.policy.context;
        let words = done_before(&model.known.past.upgrades, context, upgrade.to, model.now);
        facts.push(Fact::plain("before", words));
    }
    facts
}

/// Returns the equivalent `pitstop run roll` or `pitstop upgrade` command.
pub(super) fn command(request: &Request) -> String {
    let nodes: Vec<&str> = request.nodes.iter().map(NodeName::as_str).collect();
    if let Some(RollAction::Upgrade(upgrade)) = request.roll.as_ref().map(|roll| &roll.action) {
        let reboots = if upgrade.reboots { " --reboot" } else { "" };
        return crate::cmd!("pitstop upgrade --to {} {}", upgrade.to, ..nodes) + reboots;
    }
    let action =
        request.roll.as_ref().map(|roll| &roll.action).filter(|action| **action != RollAction::Reboot);
    match action {
        Some(action) => crate::cmd!("pitstop run roll {} --action {}", ..nodes, action),
        None => crate::cmd!("pitstop run roll {}", ..nodes),
    }
}
