//! Plans a roll: the steps that run once for all nodes, one step per node, and the plan of each node run.

use super::PlanInput;
use crate::check::step_checks::HOST_BUDGET;
use crate::setup::settings::Settings;
use crate::step;
use crate::step::boot::needed;
use pitstop_backend::host::Via;
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::rehearsal::inherit_results;
use pitstop_domain::run::roll::{order, up_to_date};
use pitstop_domain::{
    GateId, Kind, LockChoice, NodeName, Plan, Request, Roll, RollAction, RollGroup, RunId, Step, StepKind,
    Upgrade, cmd,
};
use std::time::Duration;

/// Builds the plan of a roll, ordering its nodes and excluding those that the action does not apply to.
pub(super) fn plan(request: &Request, input: &PlanInput) -> Plan {
    let mut options = request.roll.as_deref().cloned().unwrap_or_default();
    options.count_stable_time(stable_time(&options.action, &input.settings));
    let excluded = crate::setup::platform::excluded_nodes(&options.action, &request.nodes, input);
    let mut nodes = request.nodes.clone();
    nodes.retain(|node| !excluded.iter().any(|entry| entry.node == *node));
    let mut roll_nodes = order(&options, &nodes, &input.cluster);
    crate::step::node::own_node::order_own_node_last(&mut roll_nodes, &input.settings);
    let nodes: Vec<NodeName> = roll_nodes.iter().map(|roll_node| roll_node.node.clone()).collect();
    let roll = Roll { options, nodes: roll_nodes, left_alone: excluded, place: None };
    let plan = super::with_options(request, input, steps(request, input, &roll, &nodes));
    Plan { nodes, roll: Some(Box::new(roll)), ..plan }
}

/// Returns how long each node is observed to be stable after `action`, at least.
fn stable_time(action: &RollAction, settings: &Settings) -> Duration {
    let reboots = match action {
        RollAction::Reboot => true,
        RollAction::DrainOnly => false,
        RollAction::Command(name) => settings.service.rebooting_commands.contains(name),
        RollAction::Upgrade(upgrade) => upgrade.reboots,
    };
    if reboots { settings.timing.ready_window() } else { Duration::ZERO }
}

fn steps(request: &Request, input: &PlanInput, roll: &Roll, nodes: &[NodeName]) -> Vec<Step> {
    let settings = &input.settings;
    let lock = if request.lock == LockChoice::Without { LockChoice::Without } else { LockChoice::Take };
    let lock_step = |step: Step| Step { node: None, ..super::if_locking(lock, step) };
    if roll.options.awaits_selection() {
        let mut steps = vec![needed::plan_query(nodes)];
        // The lock comes with the in-cluster journal, through which another machine finds the pods.
        if let Some(first) = nodes.first().filter(|_| settings.service.hosts.via == Via::Pod) {
            steps.insert(0, lock_step(step::node::lock::plan(first, settings)));
            steps.push(lock_step(step::node::lock::plan_release(first, settings)));
        }
        steps.push(needed::plan_select());
        return steps;
    }

    let Some(first) = nodes.first() else { return Vec::new() };
    let preflight = step::guard::preflight::plan(
        first,
        input.cluster.hosts_control_plane_or_etcd(first),
        &settings.timing,
    );
    let mut preflight = Step { timeout: preflight.timeout + HOST_BUDGET * 2, ..preflight };
    if nodes.len() > 1 && roll.options.action != RollAction::DrainOnly && input.has_ssh {
        preflight.gates.push(GateId::HostAccess);
    }

    let mut steps = vec![with_guard(preflight, &roll.options.action, input)];
    let skipped = up_to_date(&roll.options.action, nodes, &input.cluster);
    let pending: Vec<NodeName> = nodes.iter().filter(|node| !skipped.contains(*node)).cloned().collect();
    if let RollAction::Upgrade(upgrade) = &roll.options.action {
        steps.push(step::service::upgrade::plan_versions(&pending, upgrade.to));
    }

    let mut backup = step::etcd::backup::plan_for_roll(input);
    if !roll.nodes.iter().any(|roll_node| roll_node.group == RollGroup::ControlPlane) {
        backup.not_applicable = Some("no control-plane or etcd nodes are selected".to_owned());
    }

    steps.extend([
        lock_step(step::node::lock::plan(first, settings)),
        backup,
        step::drain::predict::plan_for_roll(&pending, roll, &request.drain),
    ]);

    if let RollAction::Upgrade(upgrade) = &roll.options.action {
        steps.push(step::service::upgrade::plan_fetch(&pending, upgrade.to));
    }
    steps.push(step::node::taint::plan(&pending));
    steps.extend((0..roll.nodes.len()).map(|index| node_run_step(roll, index, nodes.len(), input)));
    steps.push(step::checks::cluster_check::plan(
        &settings.timing,
        roll.options.action == RollAction::DrainOnly,
    ));
    steps.push(step::node::taint::plan_untaint(&pending));
    steps.push(lock_step(step::node::lock::plan_release(first, settings)));
    steps
}

/// Plans the steps of a roll whose node order is already fixed. The result has no options besides the steps.
pub(crate) fn roll_in_order(request: &Request, input: &PlanInput, roll: &Roll) -> Plan {
    let steps = steps(request, input, roll, &request.nodes);
    let plan =
        crate::step::checks::health::insert_steps(Plan::new(Kind::Roll, request.nodes.clone(), steps), input);
    step::checks::hooks::insert_hooks(plan, input)
}

fn node_run_step(roll: &Roll, index: usize, total: usize, input: &PlanInput) -> Step {
    let roll_node = &roll.nodes[index];
    let options = &roll.options;
    let node = &roll_node.node;
    let scheduling = match roll_node.group {
        RollGroup::ControlPlane if options.approve_control_plane => {
            "(control plane, one at a time, after approval)".to_owned()
        }
        RollGroup::ControlPlane => "(control plane, one at a time)".to_owned(),
        RollGroup::Canary => "(canary, on its own)".to_owned(),
        RollGroup::Workers => {
            format!("(worker, up to {} at a time)", options.max_unavailable)
        }
    };

    let (description, command, undo) = match &options.action {
        RollAction::Reboot => (
            format!("reboot {node} {scheduling}"),
            cmd!("pitstop reboot {}", node),
            "a node that has not rebooted yet is uncordoned; a reboot cannot be undone",
        ),
        RollAction::DrainOnly => (
            format!(
                "drain {node} {scheduling} and leave it cordoned; the rest of the cluster must pass all checks twice"
            ),
            cmd!("kubectl drain {} --ignore-daemonsets", node),
            "the node is uncordoned; evicted pods do not move back",
        ),
        RollAction::Command(name) => {
            let command = input.settings.service.commands.get(name);
            (
                format!("cordon and drain {node} {scheduling}, run command {name}, then uncordon it"),
                command.map(|command| input.format_command(&command.argv, node)).unwrap_or_default(),
                "the node is uncordoned; the command's changes remain",
            )
        }
        RollAction::Upgrade(upgrade) => (
            format!("upgrade {node} to {} {scheduling}", upgrade.to),
            cmd!("pitstop upgrade --to {} {}", upgrade.to, node),
            "the node is uncordoned but not downgraded",
        ),
    };

    let interval = options.interval(roll_node.group.role());
    let pause = match roll_node.group {
        RollGroup::Canary => {
            format!("for confirmation ({} with --yes)", format_duration(options.canary_pause.max(interval)))
        }
        RollGroup::ControlPlane | RollGroup::Workers => format_duration(interval),
    };

    let what = format!("{description}; {} of {total}, then wait {pause}", index + 1);
    let step = Step::new(StepKind::NodeRun, what, command);
    Step { node: Some(node.clone()), may_skip: true, undo: Some(undo.to_owned()), ..step }
}

/// Builds the plan for the run of `node` within the roll planned as `parent`.
pub(crate) fn plan_node_run(parent: &Plan, roll: &RunId, node: &NodeName, input: &PlanInput) -> Plan {
    let options = parent.roll.as_ref().map(|roll| roll.options.clone()).unwrap_or_default();
    let lock = if parent.lock == LockChoice::Without { LockChoice::Without } else { LockChoice::Parent };
    let kind = if options.action == RollAction::DrainOnly { Kind::Drain } else { Kind::Reboot };
    let request = Request {
        drain: parent.drain.clone(),
        lock,
        outage: parent.outage,
        accept: parent.accept.clone(),
        ..Request::new(kind, vec![node.clone()])
    };

    let mut plan = super::plan(&request, input);
    let position = parent.roll.as_ref().and_then(|roll| roll.position_of(node));
    match &options.action {
        RollAction::Reboot => {}
        RollAction::DrainOnly => {
            plan.steps.push(step::checks::cluster_check::plan_after_drain(node, &input.settings.timing));
            plan.steps.push(step::checks::workload_recovery::plan(node));
            // The health checks stay last.
            plan.steps.sort_by_key(|step| step.kind == StepKind::HealthAfter);
        }
        // The command takes the place of the request, and so has the guarantees of the built-in reboot.
        RollAction::Command(name) if input.settings.service.rebooting_commands.contains(name) => {
            let replaced = |step: Step| match step.kind {
                StepKind::Patch => None,
                StepKind::Reboot => {
                    Some(step::service::command::plan_as_reboot(step, node, name, position.as_ref(), input))
                }
                StepKind::Preflight => Some(with_guard(step, &options.action, input)),
                _ => Some(step),
            };
            plan.steps = plan.steps.into_iter().filter_map(replaced).collect();
        }
        // Any other command replaces the reboot steps, and is not assumed to reboot the machine.
        RollAction::Command(name) => {
            let replaced = |step: Step| match step.kind {
                StepKind::Patch | StepKind::Down | StepKind::Back => None,
                StepKind::Reboot => Some(step::service::command::plan(node, name, position.as_ref(), input)),
                StepKind::Preflight => Some(with_guard(step, &options.action, input)),
                _ => Some(step),
            };
            plan.steps = plan.steps.into_iter().filter_map(replaced).collect();
        }
        RollAction::Upgrade(upgrade) => plan.steps = with_upgrade(plan.steps, node, *upgrade, input),
    }

    let settle = plan.steps.iter().position(|step| step.kind == StepKind::Settle);
    if let Some(settle) = settle.filter(|_| options.if_needed) {
        plan.steps.insert(settle, needed::plan_query_after(node));
    }
    inherit_results(parent, node, &mut plan);

    Plan {
        parent: Some(roll.clone()),
        stale_marks: Vec::new(),
        roll: Some(Box::new(Roll { options, nodes: Vec::new(), left_alone: Vec::new(), place: position })),
        ..plan
    }
}

fn with_upgrade(steps: Vec<Step>, node: &NodeName, upgrade: Upgrade, input: &PlanInput) -> Vec<Step> {
    let mut result = Vec::new();
    for step in steps {
        let is_reboot =
            matches!(step.kind, StepKind::Patch | StepKind::Reboot | StepKind::Down | StepKind::Back);
        if step.kind == StepKind::Reboot {
            let is_control_plane = input.cluster.hosts_control_plane_or_etcd(node);
            result.push(step::service::upgrade::plan_kubeadm(node, is_control_plane, upgrade.to));
            result.push(step::service::upgrade::plan_kubelet(
                node,
                upgrade.to,
                input.settings.timing.ready_timeout,
            ));
        }
        if upgrade.reboots || !is_reboot {
            result.push(step);
        }
    }
    result
}

/// Adds the command's guard program, if it has one, to the preflight step and extends the step's timeout for
/// it.
fn with_guard(step: Step, action: &RollAction, input: &PlanInput) -> Step {
    let RollAction::Command(name) = action else { return step };
    let service = &input.settings.service;
    let (Some(guard), Some(configured)) = (service.guards.get(name), service.commands.get(name)) else {
        return step;
    };
    let command = format!("{}; {}", step.command, redact(&shell::join(guard)));
    Step { timeout: step.timeout + configured.timeout * 2, command, ..step }
}
