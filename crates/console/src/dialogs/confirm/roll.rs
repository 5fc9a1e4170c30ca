//! The confirmation dialog for a roll: its nodes, their order and their concurrency.

use super::forecast::{DrainSummary, summarize_roll};
use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone, IMPACT};
use pitstop_domain::base::text::{and_more, pluralize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::upgrade::describe_previous_upgrade;
use pitstop_domain::run::roll::{order, up_to_date};
use pitstop_domain::{NodeName, Request, RollAction, RollGroup, RollNode, RollOptions};

const MAX_LISTED_NODES: usize = 4;

fn node_sequence(model: &Model, request: &Request, options: &RollOptions) -> Vec<RollNode> {
    let cluster = &model.known.cluster;
    let skipped = up_to_date(&options.action, &request.nodes, cluster);
    order(options, &request.nodes, cluster)
        .into_iter()
        .filter(|roll_node| !skipped.contains(&roll_node.node))
        .collect()
}

fn format_names(roll_nodes: &[&RollNode]) -> String {
    let names: Vec<&str> =
        roll_nodes.iter().take(MAX_LISTED_NODES).map(|roll_node| roll_node.node.as_str()).collect();
    let more = roll_nodes.len().saturating_sub(MAX_LISTED_NODES);
    names.join(", ") + &and_more(more)
}

/// Returns the dialog title, such as `Reboot 3 nodes, one after the other?`.
pub(super) fn title(request: &Request) -> String {
    let nodes = pluralize(request.nodes.len(), "node");
    match request.roll.as_ref().map(|roll| &roll.action) {
        None | Some(RollAction::Reboot) => format!("Reboot {nodes} sequentially?"),
        Some(RollAction::DrainOnly) => format!("Drain {nodes} sequentially?"),
        Some(RollAction::Upgrade(upgrade)) => {
            format!("Upgrade {nodes} to {} sequentially?", upgrade.to)
        }
        Some(RollAction::Command(name)) => format!("Run {name} for {nodes} sequentially?"),
    }
}

/// Forecasts the drains of the roll's nodes, in their order.
pub(super) fn summarize(model: &Model, request: &Request, options: &RollOptions) -> DrainSummary {
    let nodes: Vec<NodeName> =
        node_sequence(model, request, options).into_iter().map(|entry| entry.node).collect();
    summarize_roll(model, &nodes, options.action == RollAction::DrainOnly, &request.drain)
}

/// Describes the roll's impact, its node groups and what an abort undoes.
pub(super) fn facts(model: &Model, request: &Request, tally: &DrainSummary) -> Vec<Fact> {
    let options = request.roll.as_deref().cloned().unwrap_or_default();
    let roll_nodes = node_sequence(model, request, &options);
    let in_group = |group: RollGroup| {
        roll_nodes.iter().filter(move |roll_node| roll_node.group == group).collect::<Vec<_>>()
    };
    let control_planes = in_group(RollGroup::ControlPlane);
    let canary = in_group(RollGroup::Canary);
    let workers = in_group(RollGroup::Workers);

    let mut facts = Vec::new();
    if !control_planes.is_empty() {
        let pause = options.control_plane_interval.map(|pause| format!(", {} pause", format_duration(pause)));
        let text = format!("{}: one at a time{}", format_names(&control_planes), pause.unwrap_or_default());
        facts.push(Fact::plain("first", text));
    }

    if let Some(first) = canary.first() {
        let text = format!("{} only, then pause for confirmation", first.node);
        facts.push(Fact::plain("canary", text));
    }

    if !workers.is_empty() {
        let text = format!(
            "{}: max {} unavailable, {} pause",
            format_names(&workers),
            options.max_unavailable,
            format_duration(options.node_interval)
        );
        facts.push(Fact::plain("workers", text));
    }

    facts.extend(super::content::outage_fact(request));
    facts.push(Fact { label: "pods".to_owned(), ..tally.impact_fact() });
    facts.extend_from_slice(&tally.digest);

    let impact = match options.action {
        RollAction::Reboot => "Drains, reboots and verifies each node in sequence",
        RollAction::DrainOnly => "Drains each node in sequence and leaves it cordoned",
        RollAction::Upgrade(_) => "Drains, upgrades and verifies each node in sequence",
        RollAction::Command(_) => "Runs the command for each node in sequence",
    };
    facts.insert(0, Fact::plain(IMPACT, impact));

    let undo = match options.action {
        RollAction::Reboot => "Aborting does not undo evictions or reboots",
        RollAction::DrainOnly => "Aborting uncordons the nodes; evicted pods do not move back",
        RollAction::Command(_) => "Changes made by the command are not undone",
        RollAction::Upgrade(_) => "No rollback; fix the cause, then rerun",
    };
    facts.push(Fact::with_tone(FactTone::Attention, "undo", undo));

    if let RollAction::Upgrade(upgrade) = &options.action {
        let context = &model.setup.policy.context;
        let text = describe_previous_upgrade(&model.known.history.upgrades, context, upgrade.to, model.now);
        let tone = if model.known.history.upgrades.is_empty() { FactTone::Dim } else { FactTone::Plain };
        facts.push(Fact::with_tone(tone, "previous", text));
    }
    facts
}

/// Returns the equivalent `pitstop roll` or `pitstop upgrade` command.
pub(super) fn equivalent_command(request: &Request) -> String {
    let nodes: Vec<&str> = request.nodes.iter().map(NodeName::as_str).collect();
    if let Some(RollAction::Upgrade(upgrade)) = request.roll.as_ref().map(|roll| &roll.action) {
        let reboots = if upgrade.reboots { " --reboot" } else { "" };
        return pitstop_domain::cmd!("pitstop upgrade --to {} {}", upgrade.to, ..nodes) + reboots;
    }

    let action =
        request.roll.as_ref().map(|roll| &roll.action).filter(|action| **action != RollAction::Reboot);
    match action {
        Some(action) => pitstop_domain::cmd!("pitstop roll {} --action {}", ..nodes, action),
        None if request.roll.as_ref().is_some_and(|roll| roll.if_needed) => {
            pitstop_domain::cmd!("pitstop roll {} --if-needed", ..nodes)
        }
        None => pitstop_domain::cmd!("pitstop roll {}", ..nodes),
    }
}
