//! Plans a roll: the steps that run once for all nodes, one step per node, and the plan of each node run.

use super::PlanInput;
use crate::domain::gate::GateId;
use crate::domain::guard::Request;
use crate::domain::ids::{NodeName, RunId};
use crate::domain::lock::LockChoice;
use crate::domain::plan::{Kind, Plan, Step, StepKind};
use crate::domain::rehearsal::pass_on;
use crate::domain::roll::{
    Roll, RollAction, RollGroup, RollOptions, RollPosition, Turn, left_alone, order, up_to_date,
};
use crate::domain::secret::scrub;
use crate::domain::shell;
use crate::domain::time::brief;
use crate::domain::upgrade::Upgrade;
use crate::engine::prepare::checks::HOST_BUDGET;
use crate::engine::step;

/// Builds the plan of a roll, ordering its nodes and excluding those that the action does not apply to.
pub(super) fn plan(request: &Request, facts: &PlanInput) -> Plan {
    let options = request.roll.as_deref().cloned().unwrap_or_default();
    let left_alone = left_alone(&options.action, &request.nodes, &facts.cluster);
    let mut nodes = request.nodes.clone();
    nodes.retain(|node| !left_alone.iter().any(|alone| alone.node == *node));
    let turns = order(&options, &nodes, &facts.cluster);
    let nodes: Vec<NodeName> = turns.iter().map(|turn| turn.node.clone()).collect();
    let roll = Roll { options, turns, left_alone, place: None };
    Plan {
        kind: Kind::Roll,
        steps: steps(request, facts, &roll, &nodes),
        nodes,
        drain: request.drain.clone(),
        lock: request.lock,
        outage: super::takes_away(request, facts),
        accept: request.accept.clone(),
        resolve: None,
        parent: None,
        next_boot: None,
        roll: Some(Box::new(roll)),
    }
}

fn steps(request: &Request, facts: &PlanInput, roll: &Roll, nodes: &[NodeName]) -> Vec<Step> {
    let Some(first) = nodes.first() else { return Vec::new() };
    let settings = &facts.settings;
    let masters = roll.turns.iter().filter(|turn| turn.group == RollGroup::ControlPlane).count();
    let only = |step: Step, is_so: bool, why: &str| Step {
        not_applicable: (!is_so).then(|| why.to_owned()),
        node: None,
        ..step
    };
    let unlocked = "runs without the maintenance lock, so another console may start maintenance too";
    let is_locked = request.lock != LockChoice::Without;
    let preflight =
        step::preflight::plan(first, facts.cluster.hosts_control_plane_or_etcd(first), &settings.timing);
    let mut preflight = Step { timeout: preflight.timeout + HOST_BUDGET * 2, ..preflight };
    if nodes.len() > 1 && roll.options.action != RollAction::DrainOnly && facts.has_ssh {
        preflight.gates.push(GateId::HostAccess);
    }
    let mut steps = vec![asking(preflight, &roll.options.action, facts)];
    let skipped = up_to_date(&roll.options.action, nodes, &facts.cluster);
    let pending: Vec<NodeName> = nodes.iter().filter(|node| !skipped.contains(*node)).cloned().collect();
    if let RollAction::Upgrade(upgrade) = &roll.options.action {
        steps.push(step::upgrade::plan_versions(&pending, upgrade.to));
    }
    steps.extend([
        only(step::lock::plan(first, settings), is_locked, unlocked),
        only(
            step::backup::plan_of_roll(facts),
            masters > 0,
            "none of the nodes hosts a control plane or etcd",
        ),
        step::predict::plan_of_roll(&pending, roll, &request.drain),
    ]);
    if let RollAction::Upgrade(upgrade) = &roll.options.action {
        steps.push(step::upgrade::plan_fetch(&pending, upgrade.to));
    }
    steps.push(step::marks::plan(&pending));
    let all = nodes.len();
    steps.extend(
        roll.turns.iter().enumerate().map(|(at, turn)| turn_step(turn, at, all, &roll.options, facts)),
    );
    steps.push(step::components::plan(&settings.timing, roll.options.action == RollAction::DrainOnly));
    steps.push(step::marks::plan_return(&pending));
    steps.push(only(step::lock::plan_return(first, settings), is_locked, unlocked));
    steps
}

/// Plans the steps of a roll whose node order is already fixed. The result has no options besides the steps.
pub(crate) fn roll_in_order(request: &Request, facts: &PlanInput, roll: &Roll) -> Plan {
    let steps = steps(request, facts, roll, &request.nodes);
    step::hooks::put_around(Plan::new(Kind::Roll, request.nodes.clone(), steps), facts)
}

fn turn_step(turn: &Turn, at: usize, all: usize, options: &RollOptions, facts: &PlanInput) -> Step {
    let node = &turn.node;
    let with = match turn.group {
        RollGroup::ControlPlane => "of the control plane, alone".to_owned(),
        RollGroup::Canary => "as the canary, alone".to_owned(),
        RollGroup::Workers => {
            format!("with the workers, at most {} away at a time", options.max_unavailable)
        }
    };
    let (what, command, undo) = match &options.action {
        RollAction::Reboot => (
            format!("reboot {node} {with}"),
            crate::cmd!("pitstop run reboot {}", node),
            "a node that has not rebooted yet is uncordoned; a reboot cannot be undone",
        ),
        RollAction::DrainOnly => (
            format!("drain {node} {with}; it stays cordoned, and every gate of the others passes twice"),
            crate::cmd!("kubectl drain {} --ignore-daemonsets", node),
            "the node is uncordoned; pods stay where they went",
        ),
        RollAction::Command(name) => {
            let command = facts.settings.service.commands.get(name);
            (
                format!("cordon and drain {node}, run the command {name}, and uncordon it, {with}"),
                command.map(|command| facts.typed(&command.argv, node)).unwrap_or_default(),
                "the node is uncordoned; what the command did stays",
            )
        }
        RollAction::Upgrade(upgrade) => (
            format!("upgrade {node} {with}, to {}", upgrade.to),
            crate::cmd!("pitstop upgrade --to {} {}", upgrade.to, node),
            "the node is uncordoned; there is no downgrade",
        ),
    };
    let interval = options.interval(turn.group.role());
    Step {
        node: Some(node.clone()),
        may_skip: true,
        undo: Some(undo.to_owned()),
        ..Step::new(
            StepKind::Turn,
            format!("{what} ({} of {all}; then {})", at + 1, brief(interval)),
            command,
        )
    }
}

/// Builds the plan for the run of `node` within the roll planned as `parent`.
pub(crate) fn child(of: &Plan, roll: &RunId, node: &NodeName, facts: &PlanInput) -> Plan {
    let options = of.roll.as_ref().map(|roll| roll.options.clone()).unwrap_or_default();
    let lock = if of.lock == LockChoice::Without { LockChoice::Without } else { LockChoice::Parent };
    let kind = if options.action == RollAction::DrainOnly { Kind::Drain } else { Kind::Reboot };
    let request = Request {
        drain: of.drain.clone(),
        lock,
        outage: of.outage,
        accept: of.accept.clone(),
        ..Request::new(kind, vec![node.clone()])
    };
    let mut plan = super::plan(&request, facts);
    let place = of.roll.as_ref().and_then(|roll| roll.place_of(node));
    match &options.action {
        RollAction::Reboot => {}
        RollAction::DrainOnly => {
            plan.steps.push(step::components::plan_between(node, &facts.settings.timing));
            plan.steps.push(step::aftermath::plan(node));
        }
        RollAction::Command(name) => plan.steps = with_command(plan.steps, node, name, place.as_ref(), facts),
        RollAction::Upgrade(upgrade) => plan.steps = with_upgrade(plan.steps, node, *upgrade, facts),
    }
    pass_on(of, node, &mut plan);
    Plan {
        parent: Some(roll.clone()),
        roll: Some(Box::new(Roll { options, turns: Vec::new(), left_alone: Vec::new(), place })),
        ..plan
    }
}

fn with_upgrade(steps: Vec<Step>, node: &NodeName, upgrade: Upgrade, facts: &PlanInput) -> Vec<Step> {
    let mut all = Vec::new();
    for step in steps {
        let is_reboot =
            matches!(step.kind, StepKind::Patch | StepKind::Reboot | StepKind::Down | StepKind::Back);
        if step.kind == StepKind::Reboot {
            all.push(step::upgrade::plan_kubeadm(
                node,
                facts.cluster.hosts_control_plane_or_etcd(node),
                upgrade.to,
            ));
            all.push(step::upgrade::plan_kubelet(node, upgrade.to, facts.settings.timing.ready));
        }
        if upgrade.reboots || !is_reboot {
            all.push(step);
        }
    }
    all
}

/// Adds the command's guard program, if it has one, to the preflight step and extends the step's timeout for it.
fn asking(step: Step, action: &RollAction, facts: &PlanInput) -> Step {
    let RollAction::Command(name) = action else { return step };
    let service = &facts.settings.service;
    let (Some(guard), Some(asked)) = (service.guards.get(name), service.commands.get(name)) else {
        return step;
    };
    let command = format!("{}; {}", step.command, scrub(&shell::line(guard)));
    Step { timeout: step.timeout + asked.limit * 2, command, ..step }
}

/// Replaces the reboot steps with a command, which is not assumed to reboot the machine.
fn with_command(
    steps: Vec<Step>,
    node: &NodeName,
    name: &str,
    place: Option<&RollPosition>,
    facts: &PlanInput,
) -> Vec<Step> {
    let replaced = |step: Step| match step.kind {
        StepKind::Patch | StepKind::Down | StepKind::Back => None,
        StepKind::Reboot => Some(step::command::plan(node, name, place, facts)),
        StepKind::Preflight => Some(asking(step, &RollAction::Command(name.to_owned()), facts)),
        _ => Some(step),
    };
    steps.into_iter().filter_map(replaced).collect()
}
