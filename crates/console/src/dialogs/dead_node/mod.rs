//! The menu of remedies for a node that is down.

pub(super) mod keys;
pub(super) mod view;

use super::Dialog;
use crate::input::keymap::Command;
use crate::model::{Model, Pane};
use crate::panes;
use crate::status::alarm::{affected_node, is_unreachable};
use crate::status::blocks::pdb_to_open;
use crate::update::msg::Effect;
use crate::widgets::fact::{Fact, FactTone, VERDICT};
use pitstop_domain::base::ids::{BudgetKey, NodeName};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_rounded;
use pitstop_domain::cluster::node::Readiness;
use pitstop_domain::remedy::budgets_on_dead_nodes;
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::run::progress::RunState;
use serde::{Deserialize, Serialize};

/// The number of a dead node's PDBs that are diagnosed to find one through which it can be marked out of
/// service.
const MAX_DIAGNOSES: usize = 3;
const ENTRIES: usize = 5;

/// The open menu. Its entries are computed at render time, so they stay current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMenu {
    pub node: NodeName,
    /// The index of the selected entry.
    pub at: usize,
}

/// What choosing an entry does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRemedy {
    /// Opens the confirmation dialog for this kind of run.
    Run(Kind),
    OutOfService,
    ListPods,
}

/// One entry of the menu.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MenuEntry {
    pub remedy: NodeRemedy,
    pub name: &'static str,
    pub effect: &'static str,
    pub risk: FactTone,
    /// Why the entry cannot be chosen, if it cannot.
    pub unavailable: Option<String>,
}

/// Returns whether `node` has stopped reporting or responding, other than in a run of this console that
/// expects it.
pub fn is_dead(model: &Model, node: &NodeName) -> bool {
    let is_silent =
        model.known.cluster.nodes.get(node).is_some_and(|row| row.readiness == Readiness::Unknown);
    (is_silent || is_unreachable(model, node))
        && model.run_on(node).is_none_or(|run| run.state == RunState::Failed)
}

/// Returns the dead node that the remedy key applies to: the selected node, or else the one in the banner.
pub fn to_resolve(model: &Model) -> Option<NodeName> {
    let selected = model.lists.nodes.selected.clone().filter(|_| model.focus == Pane::Nodes);
    selected.into_iter().chain(affected_node(model)).find(|node| is_dead(model, node))
}

/// Returns the PDBs whose diagnosis can offer the out-of-service remedy for `node`.
pub fn budgets(model: &Model, node: &NodeName) -> Vec<BudgetKey> {
    budgets_on_dead_nodes(&model.known.cluster, [node]).into_iter().take(MAX_DIAGNOSES).collect()
}

/// Describes the state of the node, its host and its pods.
pub fn facts(model: &Model, node: &NodeName) -> Vec<Fact> {
    let known = &model.known;
    let Some(row) = known.cluster.nodes.get(node) else {
        return vec![Fact::with_tone(
            FactTone::Attention,
            VERDICT,
            format!("{node} was removed from the cluster"),
        )];
    };
    if row.is_ready() {
        return vec![Fact::with_tone(FactTone::Attention, VERDICT, format!("{node} is Ready again"))];
    }

    let verdict = match row.ready_since {
        Some(since) => format!("{node} has been down for {}", format_rounded(model.now.since(since))),
        None => format!("{node} has been down"),
    };
    let mut facts = vec![Fact::with_tone(FactTone::Bad, VERDICT, verdict)];
    if let Some(host) = known.unreachable.get(node) {
        facts.push(Fact::plain("ssh", host.report.message.as_str()));
    }

    if let Some(link) = known.startups.broken(node) {
        let cause = format!("the host responds, but {}; Esc, then v shows its log", link.text);
        facts.push(Fact::with_tone(FactTone::Bad, "cause", cause));
    }
    if let Some(reading) = known.power.get(node)
        && let Ok(state) = &reading.state
    {
        facts.push(Fact::plain("power", state.to_string()));
    }

    let are_pods_known = panes::pod_count(model, node).is_some();
    let stranded = known.cluster.pods().on_node(node).iter().filter(|pod| pod.needs_eviction()).count();
    if are_pods_known && stranded > 0 {
        let text = format!("{} cannot be drained until the node is back", pluralize(stranded, "pod"));
        facts.push(Fact::plain("pods", text));
    }
    facts
}

/// Returns the entries, least destructive first. Each keeps its position, which is also its shortcut.
pub fn entries(model: &Model, node: &NodeName) -> [MenuEntry; ENTRIES] {
    let unless = |is_possible: bool, reason: &str| (!is_possible).then(|| reason.to_owned());
    let entry =
        |remedy, name, effect, risk, unavailable| MenuEntry { remedy, name, effect, risk, unavailable };
    [
        entry(NodeRemedy::ListPods, "pods", "List the pods on the node", FactTone::Good, None),
        entry(
            NodeRemedy::Run(Kind::Reboot),
            "reboot",
            "Drain and reboot the node",
            FactTone::Good,
            unless(!is_unreachable(model, node), "the host is unreachable over SSH"),
        ),
        entry(
            NodeRemedy::Run(Kind::PowerCycle),
            "power-cycle",
            "Power-cycle the machine through its BMC",
            FactTone::Attention,
            unless(model.setup.powered.contains(node), "no BMC is configured for it"),
        ),
        entry(
            NodeRemedy::OutOfService,
            "out-of-service",
            "Reschedule its pods; the machine must be off",
            FactTone::Bad,
            unless(!budgets(model, node).is_empty(), "no pod is stranded on it"),
        ),
        entry(
            NodeRemedy::Run(Kind::Replace),
            "replace",
            "Delete the node and join a new machine",
            FactTone::Bad,
            None,
        ),
    ]
}

/// Returns the dead node whose menu `command` opens instead of its usual effect, if any.
pub(crate) fn menu_target(model: &Model, command: Command, target: Option<&NodeName>) -> Option<NodeName> {
    let list = &model.lists.nodes;
    let selected = || target.or(list.selected.as_ref().filter(|_| model.focus == Pane::Nodes)).cloned();
    let node = match command {
        Command::Block if pdb_to_open(model).is_none() => to_resolve(model),
        Command::Details => selected(),
        Command::Run(Kind::Reboot) if target.is_some() || list.marked.is_empty() => selected(),
        _ => None,
    };
    node.filter(|node| is_dead(model, node))
}

/// Opens the menu and requests the diagnoses that the out-of-service remedy needs.
pub(crate) fn open(model: &mut Model, node: NodeName) -> Vec<Effect> {
    let budgets = budgets(model, &node);
    for budget in &budgets {
        model.analyses.remove(budget);
    }
    let mut effects: Vec<Effect> = budgets.into_iter().map(Effect::Diagnose).collect();
    effects.push(Effect::Probe(node.clone()));
    effects.extend(model.setup.powered.contains(&node).then(|| Effect::FetchPowerState(node.clone())));
    model.dialogs.push(Dialog::DeadNode(NodeMenu { node, at: 0 }));
    effects
}
