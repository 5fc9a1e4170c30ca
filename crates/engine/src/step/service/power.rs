//! Powers a machine off or power-cycles it through its BMC.

use crate::context::Limit;
use crate::context::{BeforeSend, StepContext, StepResult};
use crate::setup::service::{ServiceOptions, missing_program_error};
use crate::step::guard::clearance::{self, Checked, Disruption};
use pitstop_backend::clock::now;
use pitstop_backend::power::{IpmiOptions, PasswordSource, Protocol};
use pitstop_backend::{Bmc, Clearance, Error};
use pitstop_domain::base::time::{format_duration, format_timer};
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::{Change, Failure, FailureKind, Kind, NextBoot, NodeName, Outcome, Step, StepKind, cmd};
use std::time::Duration;

/// Plans the power step, optionally setting the next boot device.
pub(crate) fn plan(
    node: &NodeName,
    kind: Kind,
    next_boot: Option<NextBoot>,
    service: &ServiceOptions,
    is_locked: bool,
) -> Step {
    let step = base_step(node, kind, is_locked);
    let Some(next_boot) = next_boot.map(NextBoot::as_str) else { return step };
    let mode = if service.bmc.get(node).is_some_and(Bmc::has_legacy_boot) { "" } else { " options=efiboot" };
    Step {
        what: format!("{}; set the next boot device to {next_boot}", step.what),
        command: format!("{} bootdev {next_boot}{mode}; {}", chassis_command(node), step.command),
        ..step
    }
}

fn chassis_command(node: &NodeName) -> String {
    format!("ipmitool -I lanplus -H BMC-OF-{node} -U USER -E chassis")
}

fn base_step(node: &NodeName, kind: Kind, is_locked: bool) -> Step {
    let caveat = "whether another user or tool is working on the node (the maintenance lock is not acquired)";
    let mut unchecked: Vec<String> = (!is_locked).then(|| caveat.to_owned()).into_iter().collect();
    let (action, minutes, undo, what) = if kind == Kind::PowerOff {
        let undo = format!("power it on with {}", cmd!("pitstop power-cycle {}", node));
        ("off", 3, undo, format!("power off {node} immediately, without a graceful shutdown; it stays off"))
    } else {
        unchecked
            .push("whether the node boots (a reboot run waiting for it verifies the boot ID)".to_owned());
        let what = format!("power-cycle {node} immediately, without a graceful shutdown");
        ("cycle", 4, "cannot be undone".to_owned(), what)
    };

    let step =
        Step::for_node(StepKind::Power, node, what, format!("{} power {action}", chassis_command(node)));
    Step { timeout: Duration::from_mins(minutes), undo: Some(undo), unchecked, ..step }
}

/// How long the power may take to come back on after a cycle.
const POWER_ON_TIMEOUT: Duration = Duration::from_secs(90);

fn require_bmc(ctx: &StepContext) -> Result<&Bmc, Failure> {
    configured_bmc(&ctx.settings().service, ctx.node()?)
}

/// Returns the management controller of `node`, or an error that names the missing configuration.
fn configured_bmc<'a>(service: &'a ServiceOptions, node: &NodeName) -> Result<&'a Bmc, Failure> {
    service.bmc.get(node).ok_or_else(|| {
        failure!(Local, "no BMC is configured for {node}")
            .with_hint(format!("set [cluster.CONTEXT.bmc.{node}] in the configuration"))
    })
}

/// Verifies that this machine has the configuration, the password file and the programs for the BMC of
/// `node`.
pub(crate) fn check_setup(service: &ServiceOptions, node: &NodeName) -> Result<(), Failure> {
    let bmc = configured_bmc(service, node)?;
    let hint = format!("fix [cluster.CONTEXT.bmc.{node}] in the configuration");
    bmc.check_password_file(node).map_err(|error| Failure::from(error).with_hint(hint.clone()))?;

    let missing = match &bmc.protocol {
        Protocol::Ipmi(IpmiOptions { program, .. }) => {
            missing_program_error(&[program.display().to_string()])
        }
        Protocol::Redfish(_) => None,
    };
    let missing = missing.or_else(|| match &bmc.password {
        PasswordSource::Command(argv) => missing_program_error(argv),
        PasswordSource::File(_) => None,
    });
    missing.map_or(Ok(()), |why| {
        Err(Failure::new(FailureKind::Local, why).with_hint(format!("install it, or {hint}")))
    })
}

/// Powers the machine off or cycles it, depending on the kind of run.
pub(crate) async fn run_power_action(ctx: &StepContext) -> StepResult {
    if ctx.shared.plan.kind == Kind::PowerOff { power_off(ctx).await } else { power_cycle(ctx).await }
}

async fn clear(journal: BeforeSend<'_>, checked: Checked<'_>) -> Result<Clearance, Error> {
    Ok(checked.confirm_after(journal).await?)
}

async fn power_off(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let bmc = require_bmc(ctx)?;
    ctx.set_status("contacting the BMC");

    let change = Change::PowerOff(node.clone());
    let checked = clearance::check(ctx, Disruption::PowerCut).await?;
    let request =
        |journal| bmc.power_off(node, ctx.permit(), ctx.shared.plan.next_boot, clear(journal, checked));
    let result = ctx.apply_irreversible(&change, |_| {}, request).await;
    let describe = |device: NextBoot| format!("; next boot device is {}", device.as_str());
    let next_boot = ctx.shared.plan.next_boot.map(describe).unwrap_or_default();
    Ok(Outcome::Done(match result? {
        PowerState::Off => format!("{node} was already powered off{next_boot}"),
        before => format!("powered off (was {before}){next_boot}"),
    }))
}

/// Cycles the power. If an earlier process was interrupted after sending the request, fails once instead of
/// repeating it.
async fn power_cycle(ctx: &StepContext) -> StepResult {
    super::command::ensure_no_interrupted_command(ctx, "a power cycle").map_err(|failure| {
        let hint = "check whether the node has booted; then abort the run, or resume it to power-cycle again";
        failure.with_hint(hint)
    })?;
    let result = cycle_and_wait(ctx).await;
    // After an interruption, the record keeps a resume from cutting the power a second time.
    let is_interrupted = result.is_err() && ctx.cancel.is_cancelled() && clearance::is_marked_sent(ctx);
    if !is_interrupted {
        ctx.save(|checkpoint| checkpoint.command.command_started = None)?;
    }
    result
}

async fn cycle_and_wait(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let bmc = require_bmc(ctx)?;
    ctx.set_status("contacting the BMC");

    let change = Change::PowerCycle(node.clone());
    let checked = clearance::check(ctx, Disruption::PowerCut).await?;
    let request =
        |journal| bmc.power_cycle(node, ctx.permit(), ctx.shared.plan.next_boot, clear(journal, checked));
    let before =
        ctx.apply_irreversible(&change, |saved| saved.command.command_started = Some(now()), request).await?;

    let mut wait = ctx.wait(Limit::Within(POWER_ON_TIMEOUT));
    loop {
        let state = bmc.fetch_power_state(node).await;
        let text = match &state {
            Ok(PowerState::On) => break,
            Ok(state) => format!("power is {state}, {}", format_timer(wait.elapsed())),
            Err(error) => format!("power state unknown: {error}"),
        };
        if wait.is_over() {
            let timeout = format_duration(wait.timeout());
            let message = format!("{node} did not power on within {timeout} of the power cycle");
            return Err(Failure::new(FailureKind::Timeout, message).with_cause(text));
        }

        wait.pause(text).await?;
    }

    Ok(Outcome::Done(format!(
        "power-cycled (was {before}, now on); check the boot ID to confirm that {node} booted"
    )))
}

/// Queries the BMC and describes the power state. Returns `None` if the node has no BMC configured.
pub(super) async fn describe_power_state(ctx: &StepContext) -> Option<String> {
    let node = ctx.node().ok()?;
    let bmc = ctx.settings().service.bmc.get(node)?;
    Some(match bmc.fetch_power_state(node).await {
        Ok(state) => format!("the BMC reports power {state}"),
        Err(error) => {
            format!("the BMC power query failed: {}", error.to_failure().to_line())
        }
    })
}
