//! Checks that must pass before a run is created: windows, permissions, the lock, the policy and the local
//! setup.

use super::{Caller, Prepared};
use crate::setup::plan_input::PlanInput;
use crate::setup::platform;
use crate::setup::service::missing_program_error;
use crate::setup::settings::Backends;
use crate::step;
use pitstop_backend::Etcd;
use pitstop_backend::clock::{local_now, now};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::run::access;
use pitstop_domain::run::guard::required_level;
use pitstop_domain::{
    Failure, FailureKind, Kind, LockChoice, Plan, Policy, Readiness, Request, RollAction, RunId, Stamp, Step,
    StepKind, WindowState, cmd,
};
use std::time::Duration;

/// Builds the plan and records every reason to refuse it that needs no health check.
pub(super) async fn admit(
    backends: &Backends,
    policy: &Policy,
    mut request: Request,
    facts: PlanInput,
    caller: &Caller,
) -> Prepared {
    let is_detached = matches!(caller, Caller::Detached);
    let mut permitted = Ok(None);
    let mut lock = None;
    if request.kind.rules().needs_api {
        permitted = check_permissions(backends, &mut request, caller).await;
        let own = if let Caller::Confirmed { runs, .. } = caller { &runs[..] } else { &[] };
        lock = lock_holder(backends, &request, own).await;
    }
    limit_wait_for_stranded_pods(&mut request, &facts);

    let mut prepared = Prepared {
        plan: crate::plan::kinds::plan(&request, &facts),
        confirmation: None,
        request,
        facts,
        lock,
        refusals: Vec::new(),
        limits: Vec::new(),
        unchecked: Vec::new(),
        left_to_job: Vec::new(),
        pod_refusal: None,
        moves_no_pod: false,
        pod_findings: pitstop_domain::cluster::inspection::PodFindings::default(),
        evictions: pitstop_domain::cluster::inspection::EvictionAnswers::default(),
        surge: crate::check::scaling::SurgePreview::default(),
        stops: Vec::new(),
        warnings: Vec::new(),
        next_boots: crate::check::gate::NextBoots::default(),
        load_balancers: None,
        checks: Vec::new(),
        gaps: Vec::new(),
        owners: OwnerSurvey::default(),
        forecast: None,
        summary: pitstop_domain::run::summary::RunSummary::default(),
        importance: pitstop_domain::forecast::importance::Importance::default(),
        summarized: Vec::new(),
        has_roll_findings: false,
        estimate: None,
        upgrade: None,
        guard_output: None,
        selection: Vec::new(),
    };
    let service = &backends.settings.service;
    prepared.warnings.extend(service.warnings.iter().cloned());

    let mut clocks = vec![local_now()];
    // A broken configuration must not keep anyone from uncordoning a node or taking a snapshot.
    if prepared.request.kind.rules().respects_windows {
        prepared.refusals.extend(service.defects.iter().cloned());
        if let Some(cluster_time) = Box::pin(differing_cluster_time(backends)).await {
            prepared.warnings.push(describe_clock_offset(cluster_time));
            clocks.push(cluster_time);
        }
    }

    if !caller.has_operator()
        && let Err(failure) =
            clocks.iter().try_for_each(|at| check_window(backends, prepared.request.kind, is_detached, *at))
    {
        prepared.refuse_caller(failure);
    }

    match permitted {
        Ok(warning) => prepared.warnings.extend(warning),
        Err(failure) => prepared.refuse_caller(failure),
    }

    let is_safe = apply_policy(&mut prepared, policy);
    let Prepared { request, plan, facts, refusals, warnings, .. } = &mut prepared;
    refusals.extend(request.to.as_deref().and_then(|to| check_destination(backends, to).err()));

    // The policy already denies a node that has no machine. A Job has its own reboot method.
    if is_safe && !is_detached {
        refusals.extend(platform::ensure_supported(plan, &facts.cluster, service).err());
    }

    if request.kind.rules().lifts_any_cordon {
        let rows = request.nodes.iter().filter_map(|node| facts.cluster.nodes.get(node));
        for row in rows.filter(|row| row.is_reboot_pending) {
            warnings.push(format!(
                "{} has a pending reboot and can go down at any moment, with its new pods",
                row.name
            ));
        }
    }

    warnings.extend(Box::pin(unknown_endpoint_warning(backends, request, facts)).await);
    warnings.extend(platform::warnings(plan, &facts.cluster, &backends.settings));
    match Box::pin(crate::plan::brakes::admit(backends, plan, facts, caller)).await {
        Ok(warning) => warnings.extend(warning),
        Err(failure) => refusals.push(failure),
    }
    if !is_detached {
        check_this_machine(backends, &mut prepared);
    }

    match Box::pin(crate::context::host_access::preview::admit(
        backends,
        &prepared.plan,
        &prepared.facts.cluster,
    ))
    .await
    {
        Ok(warning) => prepared.warnings.extend(warning),
        Err(failure) => prepared.refuse_for(failure),
    }
    prepared
}

/// Only a kubelet can remove an evicted pod, so the drain before the reboot that revives it must not wait for
/// that.
fn limit_wait_for_stranded_pods(request: &mut Request, facts: &PlanInput) {
    let node = request.nodes.first().and_then(|node| facts.cluster.nodes.get(node));
    let is_silent = node.is_some_and(|row| row.readiness == Readiness::Unknown);
    if request.kind == Kind::Reboot && is_silent && request.drain.skip_wait_for_delete.is_zero() {
        request.drain.skip_wait_for_delete = Duration::from_secs(1);
    }
}

/// Sets the confirmation, or records why the policy denies the run. Returns whether it would allow a caller
/// who may write.
fn apply_policy(prepared: &mut Prepared, policy: &Policy) -> bool {
    let own = required_level(policy, &prepared.request, prepared.guard_input());
    // Being read-only is denied first, and would hide that the run is unsafe.
    let writable = Policy { read_only: false, ..policy.clone() };
    let obstacle = required_level(&writable, &prepared.request, prepared.guard_input()).err();
    match own {
        Ok(level) => prepared.confirmation = Some(level),
        Err(failure) if obstacle.as_ref() != Some(&failure) => prepared.refuse_caller(failure),
        Err(_) => {}
    }
    let is_safe = obstacle.is_none();
    prepared.refusals.extend(obstacle);
    is_safe
}

/// Verifies that this machine has what the steps need, so that the run does not find out after the drain.
fn check_this_machine(backends: &Backends, prepared: &mut Prepared) {
    let Prepared { plan, facts, .. } = &*prepared;
    let access = plan.applicable_steps().find_map(|step| check_host_access(backends, plan, step).err());
    let setup = plan.applicable_steps().find_map(|step| check_setup(backends, plan, step, facts).err());
    if let Some(failure) = access {
        prepared.refuse_caller(failure);
    }
    prepared.refusals.extend(setup);
}

/// Warns if the user's role hides whether the workers reach the API only through a node that is to reboot.
async fn unknown_endpoint_warning(
    backends: &Backends,
    request: &Request,
    facts: &PlanInput,
) -> Option<String> {
    let cluster = &facts.cluster;
    if !request.kind.rules().reboots || request.outage || !cluster.control_plane_endpoint.is_empty() {
        return None;
    }

    let node = &cluster.control_planes().find(|row| request.nodes.contains(&row.name))?.name;
    let error = backends.cluster.locate_control_plane_endpoint().await.err()?;
    Some(format!(
        "if {node} is the controlPlaneEndpoint, the workers lose the API server until it is back ({error})"
    ))
}

/// The destination of a move must be another context of the kubeconfig.
fn check_destination(backends: &Backends, to: &str) -> Result<(), Failure> {
    let target = backends.cluster.command_target();
    let message = if to == backends.settings.context {
        format!("cannot migrate from context {to} to itself")
    } else if target.known_contexts.as_ref().is_some_and(|names| !names.iter().any(|name| name == to)) {
        format!("context {to} not found in the kubeconfig")
    } else {
        return Ok(());
    };
    let command = cmd!("kubectl config get-contexts");
    let hint = format!("specify the new cluster's context; to list contexts, run {command}");
    Err(Failure::new(FailureKind::Denied, message).with_hint(hint))
}

/// Returns the API server's time if this machine's differs, and the configuration has something that depends
/// on it.
async fn differing_cluster_time(backends: &Backends) -> Option<Stamp> {
    const TOLERANCE: Duration = Duration::from_mins(1);
    let settings = &backends.settings;
    if settings.timing.windows.0.is_empty() && !settings.service.health.monitoring.silence {
        return None;
    }
    let time = backends.cluster.server_time().await.ok()?;
    (time.since(local_now()).max(local_now().since(time)) > TOLERANCE).then_some(time)
}

fn describe_clock_offset(cluster_time: Stamp) -> String {
    let local = local_now();
    let offset = format_duration(cluster_time.since(local).max(local.since(cluster_time)));
    let direction = if cluster_time < local { "ahead of" } else { "behind" };
    format!(
        "this machine's clock is {offset} {direction} the API server's, which shifts windows and silences; correct the clock"
    )
}

/// An unattended run starts only within a maintenance window.
fn check_window(backends: &Backends, kind: Kind, is_detached: bool, at: Stamp) -> Result<(), Failure> {
    let opening = backends.settings.timing.windows.state_at(at);
    if !kind.rules().respects_windows || opening.is_open() {
        return Ok(());
    }
    let opens = match &opening {
        WindowState::Closed { opens: Some(opens), .. } => {
            format!("it opens at {} (in {}); ", opens.clock, format_duration(opens.at.since(at)))
        }
        _ => String::new(),
    };
    let failure = failure!(Denied, "{kind} is not allowed: {}", opening.describe());
    let flags = if is_detached { "--detach and --yes," } else { "--yes" };
    Err(failure.with_hint(format!("{opens}to run now, omit {flags} and confirm each step manually")))
}

pub(super) fn permissions_to_review(request: &Request, caller: &Caller) -> Vec<access::Permission> {
    let mut needed = access::required(request.kind, request.lock);
    if request.kind == Kind::Drain && !matches!(caller, Caller::Plan) {
        // the drain exercises these before its first change, so a review would only add requests
        needed.retain(|permission| !permission.is_used_before_changes());
    }
    needed
}

/// Reviews the RBAC permissions of the run. If the reviews fail, the run's `permissions` check reports that.
///
/// If only the lock is forbidden and an operator is present, switches the request to run unlocked and returns
/// a warning.
async fn check_permissions(
    backends: &Backends,
    request: &mut Request,
    caller: &Caller,
) -> Result<Option<String>, Failure> {
    // The Job's service account needs the permissions, not this user.
    if matches!(caller, Caller::Detached) {
        return Ok(None);
    }

    let needed = permissions_to_review(request, caller);
    let Ok(answers) = backends.cluster.review_permissions(needed).await else { return Ok(None) };
    if let Some(failure) = access::denial_failure(&answers, request.kind) {
        // The lock's permissions come last, so the first denial is the one in the message.
        let others = answers.into_iter().filter_map(|(_, denial)| denial).skip(1);
        return Err(failure.with_causes(others));
    }

    let Some(why) = access::lock_denial_reason(&answers).filter(|_| request.kind.rules().confirms_each_step)
    else {
        return Ok(None);
    };
    if !caller.has_operator() {
        let failure = failure!(Forbidden, "{} is forbidden: {why}", request.kind);
        return Err(failure
            .with_hint("bind the Role pitstop-oncall (rbac.yaml), or run without the lock (--unlocked)"));
    }

    request.lock = LockChoice::Without;
    Ok(Some(format!(
        "cannot use the maintenance lock: {why}; another console could start maintenance concurrently"
    )))
}

/// Describes the holder of the maintenance lock if it blocks `request`, ignoring a lock held by one of the
/// runs in `own`.
///
/// Returns `None` if the Lease cannot be read; the run's `locks` check reports that.
pub async fn lock_holder(backends: &Backends, request: &Request, own: &[RunId]) -> Option<String> {
    let settings = &backends.settings;
    let row = backends.cluster.fetch_lease(&settings.lease_namespace).await.ok()??;
    let is_own = row.run.as_ref().is_some_and(|run| own.contains(run));

    // a power cycle recovers the node for which our own run is waiting
    let is_recovery =
        request.kind.rules().cuts_power && row.is_held_for(&settings.holder, request.nodes.first());
    // a detached run cannot apply a remedy itself, so it shares its lock with one, as a run in a console does
    let is_remedy = request.resolve.is_some()
        && matches!(Box::pin(crate::step::resolve::remote::live_view(backends)).await, Ok(Some(_)));
    if is_own || is_recovery || is_remedy {
        None
    } else {
        row.conflict(&settings.holder, request.lock, now())
    }
}

/// Fails if `step` needs a host, and there is no way to reach one.
fn check_host_access(backends: &Backends, plan: &Plan, step: &Step) -> Result<(), Failure> {
    if backends.hosts.is_some() {
        return Ok(());
    }

    match (step.kind, plan.roll_action()) {
        (StepKind::Backup, _)
            if plan.kind == Kind::Snapshot
                && backends.etcd.as_ref().is_some_and(Etcd::uses_host_credentials) =>
        {
            Err(failure!(Local, "no etcd certificates are configured, and SSH is disabled")
                .with_hint("use --via pod, or set etcd.ca, etcd.cert and etcd.key in the configuration"))
        }
        (StepKind::Query, _) => {
            Err(failure!(Denied, "cannot check which hosts need a reboot: SSH is disabled")
                .with_hint("use --via pod, or enable [cluster.CONTEXT.ssh]"))
        }
        (StepKind::Patch, _) | (StepKind::NodeRun, Some(RollAction::Reboot))
            if backends.settings.service.patch.is_some() =>
        {
            Err(failure!(Denied, "the patch command needs SSH, which is disabled")
                .with_hint("use --via pod, enable [cluster.CONTEXT.ssh], or remove the patch command"))
        }
        _ => Ok(()),
    }
}

/// Fails if `step` needs a program, a directory or a BMC that this machine lacks.
fn check_setup(backends: &Backends, plan: &Plan, step: &Step, facts: &PlanInput) -> Result<(), Failure> {
    let service = &backends.settings.service;
    let (program, table) = match (step.kind, &step.node, plan.roll_action()) {
        (StepKind::Backup, node, _) => {
            return step::etcd::backup::check_destination(backends, plan, node.as_ref(), &facts.cluster);
        }
        (StepKind::Power, Some(node), _) => return step::service::power::check_setup(service, node),
        (StepKind::Before, ..) => (service.before.as_ref(), "around"),
        (StepKind::After, ..) => (service.after.as_ref(), "around"),
        (StepKind::BeforeNode | StepKind::AfterNode | StepKind::NodeRun, _, action)
            if action != Some(&RollAction::DrainOnly) =>
        {
            let mut hooks = service.health.before_node.iter().chain(&service.health.after_node);
            (hooks.find(|hook| missing_program_error(&hook.argv).is_some()), "around")
        }
        (StepKind::Provision, ..) => (service.replace.command.as_ref(), "replace"),
        (StepKind::ByHand, ..) => (service.move_check.as_ref(), "move"),
        _ => return Ok(()),
    };

    let has_placeholder = |argv: &[String]| argv.first().is_some_and(|name| name.contains('{'));
    let program = program.filter(|program| !has_placeholder(&program.argv));
    let Some(why) = program.and_then(|program| missing_program_error(&program.argv)) else { return Ok(()) };
    let hint = format!("install it, or correct [cluster.CONTEXT.{table}] in the configuration");
    Err(Failure::new(FailureKind::Local, why).with_hint(hint))
}
