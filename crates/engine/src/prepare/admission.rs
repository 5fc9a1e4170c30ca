//! Checks that must pass before a run is created: windows, permissions, the lock, the policy and the local setup.

use super::{Caller, Prepared};
use crate::service::missing_program_error;
use crate::{Backends, PlanInput, platform, step};
use pitstop_backend::Etcd;
use pitstop_backend::clock::now;
use pitstop_domain::guard::required_level;
use pitstop_domain::time::format_duration;
use pitstop_domain::{
    Failure, FailureKind, GuardInput, Kind, LockChoice, Plan, Policy, Request, RollAction, RunId, Step,
    StepKind, WindowState, access, cmd,
};

/// Builds the plan and records every reason to refuse it that needs no health check.
pub(super) async fn admit(
    backends: &Backends,
    policy: &Policy,
    mut request: Request,
    facts: PlanInput,
    caller: &Caller,
) -> Prepared {
    let (mut refusals, mut warnings, mut lock) = (Vec::new(), Vec::new(), None);
    let is_detached = matches!(caller, Caller::Detached);
    if !caller.has_operator() {
        refusals.extend(check_window(backends, request.kind, is_detached).err());
    }
    if request.kind.rules().needs_api {
        match check_permissions(backends, &mut request, caller).await {
            Ok(warning) => warnings.extend(warning),
            Err(failure) => refusals.push(failure),
        }
        lock = lock_holder(backends, &request, None).await;
    }
    let confirmation =
        required_level(policy, &request, GuardInput { cluster: Some(&facts.cluster), lock: lock.as_deref() });
    refusals.extend(confirmation.as_ref().err().cloned());
    refusals.extend(request.to.as_deref().and_then(|to| check_destination(backends, to).err()));
    let plan = crate::plan(&request, &facts);
    // The policy already denies a node that has no machine. A Job has its own reboot method.
    let unsupported = platform::ensure_supported(&plan, &facts.cluster, &backends.settings.service).err();
    refusals.extend(unsupported.filter(|_| confirmation.is_ok() && !is_detached));
    warnings.extend(platform::warnings(&plan, &facts.cluster, &backends.settings));
    match Box::pin(crate::brakes::admit(backends, &plan, &facts, caller)).await {
        Ok(warning) => warnings.extend(warning),
        Err(failure) => refusals.push(failure),
    }
    if !is_detached {
        refusals.extend(
            plan.applicable_steps().find_map(|step| check_setup(backends, &plan, step, &facts).err()),
        );
    }
    match Box::pin(crate::host_access::preview::admit(backends, &plan, &facts.cluster)).await {
        Ok(warning) => warnings.extend(warning),
        Err(failure) => refusals.push(failure),
    }
    Prepared {
        confirmation: confirmation.ok(),
        request,
        facts,
        plan,
        lock,
        refusals,
        pod_refusal: None,
        stops: Vec::new(),
        warnings,
        load_balancers: None,
        checks: Vec::new(),
        forecast: None,
        estimate: None,
        upgrade: None,
        guard_output: None,
        selection: Vec::new(),
    }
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

/// An unattended run starts only within a maintenance window.
fn check_window(backends: &Backends, kind: Kind, is_detached: bool) -> Result<(), Failure> {
    let opening = backends.settings.timing.windows.state_at(now());
    if !kind.rules().respects_windows || opening.is_open() {
        return Ok(());
    }
    let opens = match &opening {
        WindowState::Closed { opens: Some(opens), .. } => {
            format!("it opens at {} (in {}); ", opens.clock, format_duration(opens.at.since(now())))
        }
        _ => String::new(),
    };
    let failure = failure!(Denied, "{kind} is not allowed: {}", opening.describe());
    let flags = if is_detached { "--detach and --yes," } else { "--yes" };
    Err(failure.with_hint(format!("{opens}to run now, omit {flags} and confirm each step manually")))
}

/// Reviews the RBAC permissions of the run. If the reviews fail, the run's `permissions` check reports that.
///
/// If only the lock is forbidden and an operator is present, switches the request to run unlocked and returns a warning.
async fn check_permissions(
    backends: &Backends,
    request: &mut Request,
    caller: &Caller,
) -> Result<Option<String>, Failure> {
    // The Job's service account needs the permissions, not this user.
    if matches!(caller, Caller::Detached) {
        return Ok(None);
    }
    let mut needed = access::required(request.kind, request.lock);
    if request.kind == Kind::Drain && !matches!(caller, Caller::Plan) {
        // the drain exercises these before its first change, so a review would only add requests
        needed.retain(|permission| !permission.is_used_before_changes());
    }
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
            .with_hint("bind the Role pitstop-operator (rbac.yaml), or run without the lock (--unlocked)"));
    }
    request.lock = LockChoice::Without;
    Ok(Some(format!(
        "cannot use the maintenance lock: {why}; another console could start maintenance concurrently"
    )))
}

/// Describes the holder of the maintenance lock if it blocks `request`, ignoring a lock held by the run `own`.
///
/// Returns `None` if the Lease cannot be read; the run's `locks` check reports that.
pub async fn lock_holder(backends: &Backends, request: &Request, own: Option<&RunId>) -> Option<String> {
    let settings = &backends.settings;
    let row = backends.cluster.fetch_lease(&settings.lease_namespace).await.ok()??;
    let is_own = own.is_some() && row.run.as_ref() == own;
    // a power cycle recovers the node for which our own run is waiting
    let is_recovery =
        request.kind.rules().cuts_power && row.is_held_for(&settings.holder, request.nodes.first());
    // a detached run cannot apply a remedy itself, so it shares its lock with one, as a run in a console does
    let is_remedy = request.resolve.is_some()
        && matches!(Box::pin(crate::attach::live_view(backends)).await, Ok(Some(_)));
    if is_own || is_recovery || is_remedy {
        None
    } else {
        row.conflict(&settings.holder, request.lock, now())
    }
}

/// Verifies that this machine has what `step` needs, so that the run does not find out after the drain.
fn check_setup(backends: &Backends, plan: &Plan, step: &Step, facts: &PlanInput) -> Result<(), Failure> {
    let service = &backends.settings.service;
    let (program, table) = match (step.kind, &step.node, plan.roll_action()) {
        (StepKind::Backup, ..)
            if plan.kind == Kind::Snapshot
                && backends.hosts.is_none()
                && backends.etcd.as_ref().is_some_and(Etcd::uses_host_credentials) =>
        {
            let failure = failure!(Local, "no etcd certificates are configured, and SSH is disabled");
            return Err(failure
                .with_hint("use --via pod, or set etcd.ca, etcd.cert and etcd.key in the configuration"));
        }
        (StepKind::Backup, node, _) => {
            return step::backup::check_destination(backends, plan, node.as_ref(), &facts.cluster);
        }
        (StepKind::Query, ..) if backends.hosts.is_none() => {
            let failure = failure!(Denied, "cannot check which hosts need a reboot: SSH is disabled");
            return Err(failure.with_hint("use --via pod, or enable [cluster.CONTEXT.ssh]"));
        }
        (StepKind::Power, Some(node), _) => return step::power::check_setup(service, node),
        (StepKind::Patch, ..) | (StepKind::NodeRun, _, Some(RollAction::Reboot))
            if service.patch.is_some() && backends.hosts.is_none() =>
        {
            let failure = failure!(Denied, "the patch command needs SSH, which is disabled");
            return Err(
                failure.with_hint("use --via pod, enable [cluster.CONTEXT.ssh], or remove the patch command")
            );
        }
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
