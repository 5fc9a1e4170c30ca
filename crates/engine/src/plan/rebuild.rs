//! Rebuilds the plan of an in-cluster copy from its specification, and rejects a copy whose plan differs.
//!
//! The cluster has changed since the run was planned, so the node roles and the order of a roll are taken
//! from the copy. [`check_against_cluster`](crate::plan::history::check_against_cluster) verifies the roles
//! separately.

use super::kinds;
use crate::setup::plan_input::PlanInput;
use crate::setup::service::CommandSpec;
use crate::setup::settings::Backends;
use crate::store::journal::Record;
use crate::store::spec::slot::{SpecArgs, SpecSlot};
use crate::store::spec::{RunSpec, invalid_copy, legacy, request_of};
use pitstop_backend::host::Via;
use pitstop_domain::base::shell;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::run::roll::PauseRole;
use pitstop_domain::{
    ClusterState, Failure, Kind, LockChoice, NodeName, NodeRow, Plan, Request, RollGroup, Step, StepKind,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// Longer durations are rejected, because adding them to the current time could overflow.
pub(crate) const MAX_DURATION: Duration = Duration::from_hours(24 * 365 * 50);

/// Verifies the plan of an imported journal and returns the steps to execute in its place. `roll` is the
/// parent of a node run.
pub(crate) fn rebuild_steps(
    record: &Record,
    roll: Option<&Record>,
    backends: &Backends,
) -> Result<Vec<Step>, Failure> {
    rebuild(record, roll, backends, &BTreeSet::new()).map_err(|reason| invalid_copy(record, &reason))
}

/// Like [`rebuild_steps`], but also treats the nodes in `control_planes` as control-plane nodes.
pub(crate) fn rebuild(
    record: &Record,
    roll: Option<&Record>,
    backends: &Backends,
    control_planes: &BTreeSet<NodeName>,
) -> Result<Vec<Step>, String> {
    let plan = record.plan().ok_or("it has no plan")?;
    let source = roll.filter(|roll| roll.header.spec.is_some()).unwrap_or(record);
    let source_plan = source.plan().ok_or("it has no plan")?;
    let spec = RunSpec::of(source, source_plan, backends);
    check_bounds(&spec)?;

    let mut roles = planned_control_planes(plan);
    roles.extend(roll.and_then(Record::plan).map(planned_control_planes).unwrap_or_default());
    roles.extend(control_planes.iter().cloned());

    let mut facts = planning_input(record, plan, roles, backends);
    let always = [SpecSlot::Patch, SpecSlot::HookBefore, SpecSlot::HookAfter];
    for slot in SpecSlot::used_by(source_plan)
        .chain(always)
        .chain([SpecSlot::HookBeforeNode, SpecSlot::HookAfterNode])
    {
        // A destination is irrelevant to the plan, and is validated when it is restored.
        if slot.step() != StepKind::Backup {
            slot.set(&mut facts.settings, plan, spec.values.get(&slot).map(|value| value.to_patch()))?;
        }
    }
    spec.apply_options(&mut facts.settings);

    // A machine that has resumed the roll may have added these hooks. Only a local command is ever run for them.
    for slot in [SpecSlot::HookBeforeNode, SpecSlot::HookAfterNode] {
        let has_step = plan.steps.iter().any(|step| step.kind == slot.step());
        if roll.is_some() && has_step && !spec.values.contains_key(&slot) {
            let missing = CommandSpec { argv: Vec::new(), timeout: Duration::ZERO };
            slot.set(&mut facts.settings, plan, Some(slot.get(&backends.settings, plan).unwrap_or(missing)))?;
        }
    }

    let has_checks = plan.parent.is_some() && plan.steps.iter().any(|step| step.kind == StepKind::Health);
    spec.health.apply_for_planning(&mut facts.settings.service.health, has_checks);
    facts.settings.service.hosts =
        spec.hosts.clone().filter(|_| source.header.spec.is_some()).unwrap_or_default();

    let mut expected = match roll {
        Some(roll) => node_run_steps(plan, roll, &facts)?,
        None => run_steps(plan, &spec.request, &facts)?,
    };
    if source.header.spec.is_none() {
        legacy::adapt_steps(record, &mut expected);
    }
    legacy::drop_default_wait(plan, &mut expected);

    let is_same_version = source.header.spec.is_some() && record.header.program == env!("CARGO_PKG_VERSION");
    // Other versions may format commands differently, redacted ones cannot be reproduced, and those for a
    // host pod name the first machine's kubeconfig.
    let compares_commands = is_same_version
        && facts.settings.service.hosts.via == Via::Ssh
        && spec.values.values().all(|value| matches!(value.args, SpecArgs::Plain(_)));

    let has_same_kinds = plan.steps.iter().map(|step| step.kind).eq(expected.iter().map(|step| step.kind));
    if plan.kind == Kind::Defrag && (has_same_kinds || !is_same_version) {
        return merge_defrag(plan, &expected);
    }
    if plan.steps.len() != expected.len() {
        let steps = pluralize(plan.steps.len(), "step");
        return Err(format!("it has {steps}, but its specification has {}", expected.len()));
    }

    let merge = |(index, (stored, expected)): (usize, (&Step, Step))| {
        if let Some(field) = difference(stored, &expected, compares_commands) {
            let number = index + 1;
            let label = expected.kind.label();
            return Err(format!("the {field} of step {number} ({label}) does not match its specification"));
        }
        // Descriptions mention the cluster as it was; those of a migration are instructions to the user.
        let what = if plan.kind == Kind::Move { expected.what.clone() } else { stored.what.clone() };
        Ok(Step { what, rehearsed: stored.rehearsed.clone(), ..expected })
    };
    plan.steps.iter().zip(expected).enumerate().map(merge).collect()
}

/// Returns `plan` with the steps that today's settings yield for the same nodes, roles and order.
pub(crate) fn replan(record: &Record, plan: &Plan, backends: &Backends) -> Plan {
    let facts = planning_input(record, plan, planned_control_planes(plan), backends);
    let request = request_of(plan);
    let steps = match &plan.roll {
        Some(roll) => kinds::roll_in_order(&request, &facts, roll).steps,
        // Its steps depend on the state of etcd, and on no setting.
        None if plan.kind == Kind::Defrag => plan.steps.clone(),
        None => kinds::plan(&request, &facts).steps,
    };
    Plan { steps, ..plan.clone() }
}

fn check_bounds(spec: &RunSpec) -> Result<(), String> {
    let drain = &spec.request.drain;
    let roll = spec.request.roll.iter();
    let pauses =
        roll.flat_map(|roll| [roll.interval(PauseRole::ControlPlane), roll.node_interval, roll.canary_pause]);
    let mut durations = [spec.settle, spec.settle_control_plane, drain.timeout, drain.skip_wait_for_delete]
        .into_iter()
        .chain(pauses)
        .chain(drain.wait.as_ref().map(|wait| wait.timeout))
        .chain(spec.load_balancer_delay)
        .chain(spec.health.durations())
        .chain(spec.values.values().map(|value| value.timeout))
        .chain(spec.probes.iter().map(|probe| probe.budget.window));

    if durations.any(|duration| duration > MAX_DURATION) {
        return Err("a duration is out of range".to_owned());
    }

    // The namespace becomes part of a request path.
    let is_label = |name: &str| name.chars().all(|ch| ch.is_ascii_alphanumeric() || ch == '-');
    match spec.components.iter().find(|component| !is_label(&component.namespace)) {
        Some(component) => Err(format!("{:?} is not a namespace", component.namespace)),
        None => Ok(()),
    }
}

/// Returns the nodes that `plan` treats as control-plane or etcd nodes.
pub(crate) fn planned_control_planes(plan: &Plan) -> BTreeSet<NodeName> {
    if let Some(roll) = plan.roll.as_ref().filter(|_| plan.kind == Kind::Roll) {
        let nodes = roll.nodes.iter().filter(|entry| entry.group == RollGroup::ControlPlane);
        return nodes.map(|entry| entry.node.clone()).collect();
    }

    let is_parallel = plan.steps.iter().any(|step| step.kind == StepKind::Drain && step.node.is_none());
    if plan.drain.parallel > 1 && plan.kind == Kind::Drain && !is_parallel {
        // At most one node is a worker, and the lock step names the first node that is not.
        let lock =
            plan.steps.iter().find(|step| step.kind == StepKind::Lock).and_then(|step| step.node.as_ref());
        let is_worker = |node: &&NodeName| plan.lock != LockChoice::Without && lock != Some(*node);
        return plan.nodes.iter().skip_while(is_worker).cloned().collect();
    }

    let implies_role = |step: &&Step| match step.kind {
        StepKind::Backup => step.not_applicable.is_none(),
        StepKind::Lock => !plan.kind.rules().confirms_each_step,
        StepKind::Drain => is_parallel,
        kind => kind == StepKind::Defragment,
    };
    plan.steps.iter().filter(implies_role).filter_map(|step| step.node.clone()).collect()
}

/// Builds a cluster in which, of the run's nodes, exactly `control_planes` have that role.
fn planning_input(
    record: &Record,
    plan: &Plan,
    control_planes: BTreeSet<NodeName>,
    backends: &Backends,
) -> PlanInput {
    let others = record.cluster_nodes.iter().filter(|row| !plan.nodes.contains(&row.name)).cloned();
    let own = plan.nodes.iter().map(|node| {
        let live = record.cluster_nodes.iter().find(|row| row.name == *node);
        let role = if control_planes.contains(node) { "control-plane" } else { "worker" };
        NodeRow {
            roles: vec![role.to_owned()],
            address: live.and_then(|row| row.address.clone()),
            ..NodeRow::placeholder(node.clone())
        }
    });

    let mut facts = PlanInput::new(backends, ClusterState::from_nodes(others.chain(own)));
    facts.cluster.etcd_hosts = control_planes;
    // A node counts as a worker only if the control plane is known to be elsewhere. This address is never
    // contacted.
    facts.cluster.set_api_servers(vec!["control-plane.invalid".to_owned()]);

    // A migration is confirmed by typing the name of the context that it was started in.
    if let Some(context) = plan.steps.iter().find_map(|step| step.typed.clone()) {
        facts.settings.context = context;
    }
    facts
}

fn run_steps(plan: &Plan, request: &Request, facts: &PlanInput) -> Result<Vec<Step>, String> {
    if request_of(plan) != *request {
        return Err("the nodes or options in its plan do not match its specification".to_owned());
    }

    let is_complete = plan.roll.is_some() == (plan.kind == Kind::Roll)
        && plan.resolve.is_some() == (plan.kind == Kind::Resolve);
    if !is_complete || plan.parent.is_some() {
        return Err(format!("its options are not those of a {} run", plan.kind));
    }
    let Some(roll) = &plan.roll else { return Ok(kinds::plan(request, facts).steps) };

    let is_unique = plan.nodes.iter().collect::<BTreeSet<_>>().len() == plan.nodes.len();
    if roll.place.is_some() || !is_unique || !roll.nodes.iter().map(|entry| &entry.node).eq(&plan.nodes) {
        return Err("its node order does not match its specification".to_owned());
    }
    Ok(kinds::roll_in_order(request, facts, roll).steps)
}

fn node_run_steps(plan: &Plan, roll: &Record, facts: &PlanInput) -> Result<Vec<Step>, String> {
    let (Some(of), [node]) = (roll.plan(), plan.nodes.as_slice()) else {
        return Err("a node run does not have exactly one node".to_owned());
    };
    let expected = kinds::plan_node_run(of, &roll.header.run, node, facts);
    let options =
        |plan: &Plan| (Request { outage: false, ..request_of(plan) }, plan.roll.clone(), plan.parent.clone());
    if options(plan) != options(&expected) || (plan.outage && !of.outage) {
        return Err(format!("the options or the role of {node} do not match the roll"));
    }
    Ok(expected.steps)
}

/// Returns the name of the first field that makes `stored` behave differently from `expected`.
fn difference(stored: &Step, expected: &Step, compares_commands: bool) -> Option<&'static str> {
    let runs_command =
        matches!(stored.kind, StepKind::Patch | StepKind::Before | StepKind::After | StepKind::Inspect);
    let has_other_command = shell::split(&stored.command) != shell::split(&expected.command);
    let fields = [
        ("kind", stored.kind != expected.kind),
        ("node", stored.node != expected.node),
        ("applicability", stored.not_applicable.is_some() != expected.not_applicable.is_some()),
        ("confirmation", stored.may_skip != expected.may_skip || stored.typed != expected.typed),
        ("change to undo", stored.reverts != expected.reverts),
        ("command", compares_commands && runs_command && has_other_command),
    ];
    fields.into_iter().find_map(|(field, differs)| differs.then_some(field))
}

/// The member order and the applicability of steps depend on etcd's leader, sizes and alarms at planning
/// time, so only the step kinds and the backup are verified.
fn merge_defrag(plan: &Plan, expected: &[Step]) -> Result<Vec<Step>, String> {
    let mut applicable = plan.applicable_steps();
    let first = applicable.find(|step| matches!(step.kind, StepKind::Backup | StepKind::Defragment));
    if first.is_some_and(|step| step.kind != StepKind::Backup) {
        return Err("it defragments etcd without a backup".to_owned());
    }
    let merge = |stored: &Step| {
        let same_kind = || expected.iter().filter(|step| step.kind == stored.kind);
        let step = same_kind().find(|step| step.node == stored.node).or_else(|| same_kind().next());
        let step = step.ok_or_else(|| format!("a defragmentation has no {} step", stored.kind.label()))?;
        let Step { node, what, not_applicable, .. } = stored.clone();
        Ok(Step { node, what, not_applicable, ..step.clone() })
    };
    plan.steps.iter().map(merge).collect()
}
