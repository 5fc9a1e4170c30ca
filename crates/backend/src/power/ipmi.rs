//! Power control over IPMI using `ipmitool`. The password is passed in the environment (`-E`), never on the
//! command line.

use super::{IpmiOptions, Machine, PowerAction};
use crate::process::{self, ProcessError};
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::{FailureKind, NextBoot};
use std::process::Output;
use std::time::Duration;

/// The timeout for one `ipmitool` call, which makes four attempts of several seconds each.
const TIMEOUT: Duration = Duration::from_secs(40);
/// The `ipmitool` error for a privilege level that the user or the BMC does not have.
const UNAUTHORIZED_ROLE: &str = "unauthorized role";
/// The `ipmitool` errors for an unsupported power action. They count only after "failed:", because `ipmitool`
/// also prints them for its own internal queries.
const UNSUPPORTED_ACTION_ERRORS: [&str; 3] =
    ["failed: Invalid data field", "failed: Invalid command", "failed: Command not supported"];

/// Fetches the chassis power state.
pub(super) async fn fetch_power_state(machine: Machine<'_>, options: &IpmiOptions) -> Result<PowerState> {
    let stdout =
        execute(machine, options, "read the power state from", &["chassis", "power", "status"]).await?;
    let stdout = stdout.to_lowercase();
    if stdout.contains("power is on") {
        Ok(PowerState::On)
    } else if stdout.contains("power is off") {
        Ok(PowerState::Off)
    } else {
        Ok(PowerState::Other(sanitize(stdout.trim())))
    }
}

/// Requests a power action. Returns `false` if the BMC does not support it, as is allowed for a power cycle
/// (IPMI 2.0, section 28.3).
pub(super) async fn request_action(
    machine: Machine<'_>,
    options: &IpmiOptions,
    action: PowerAction,
) -> Result<bool> {
    let verb = match action {
        PowerAction::On => "on",
        PowerAction::Off => "off",
        PowerAction::Cycle => "cycle",
    };
    match execute(machine, options, "send a power command to", &["chassis", "power", verb]).await {
        Ok(_) => Ok(true),
        Err(error) if UNSUPPORTED_ACTION_ERRORS.iter().any(|text| error.message.contains(text)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Sets the device for the next boot.
///
/// The request always selects a boot mode too, and IPMI has no value that keeps the firmware's (IPMI 2.0, table
/// 28-14, boot flags).
pub(super) async fn set_boot_device(
    machine: Machine<'_>,
    options: &IpmiOptions,
    device: NextBoot,
) -> Result<()> {
    let mut args = vec!["chassis", "bootdev", device.as_str()];
    if !options.legacy_boot {
        args.push("options=efiboot");
    }
    execute(machine, options, "set the next boot device on", &args).await.map(drop)
}

/// Runs `ipmitool` and returns its stdout.
///
/// Uses the OPERATOR privilege level, which is sufficient for power control, and falls back to ADMINISTRATOR
/// if that level is unavailable.
async fn execute(
    machine: Machine<'_>,
    options: &IpmiOptions,
    op: &'static str,
    args: &[&str],
) -> Result<String> {
    let mut output = run_ipmitool(machine, options, op, "OPERATOR", args).await?;
    if !output.status.success() && stderr_text(&output).contains(UNAUTHORIZED_ROLE) {
        output = run_ipmitool(machine, options, op, "ADMINISTRATOR", args).await?;
    }
    let request = args.join(" ");
    let response = format!("{}{}", output.status, last_line(&output));
    tracing::info!(node = %machine.node, bmc = machine.bmc.host, request, response, "ipmi");
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(classify_failure(machine, op, &output))
}

async fn run_ipmitool(
    machine: Machine<'_>,
    options: &IpmiOptions,
    op: &'static str,
    level: &str,
    args: &[&str],
) -> Result<Output> {
    let bmc = machine.bmc;
    let fail = |kind, reason: &str| machine.error(kind, op, reason);
    let IpmiOptions { program, interface, .. } = options;

    let password = machine.read_password().await?;
    let mut command = process::command(program);
    // Without -v, a wrong password and an unreachable BMC produce the same error. -vvv would print keys.
    command.args(["-I", interface, "-H", &bmc.host, "-U", &bmc.user, "-E", "-v", "-N", "1", "-R", "3"]);
    command.args(["-L", level]);

    if let Some(port) = bmc.port {
        command.arg("-p").arg(port.to_string());
    }
    command.args(args).env("IPMI_PASSWORD", password.as_str()).env("IPMITOOL_PASSWORD", password.as_str());
    if let Some(substitute) = crate::substitute::start(&command) {
        return Ok(substitute.await);
    }

    process::output(&mut command, TIMEOUT).await.map_err(|error| match error {
        ProcessError::Io(error) => {
            fail(FailureKind::Local, &format!("{}: {error}", program.display())).hint("install ipmitool")
        }
        ProcessError::Timeout => fail(FailureKind::Timeout, "ipmitool timed out"),
    })
}

fn stderr_text(output: &Output) -> String {
    sanitize(&String::from_utf8_lossy(&output.stderr))
}

fn last_line(output: &Output) -> String {
    let text = if output.status.success() { &output.stdout } else { &output.stderr };
    let text = String::from_utf8_lossy(text);
    text.lines()
        .rfind(|line| !line.trim().is_empty())
        .map_or_else(String::new, |line| format!(": {}", sanitize(line)))
}

/// Converts the output of a failed `ipmitool` call into a one-line error. `ipmitool` does not print the
/// password.
fn classify_failure(machine: Machine<'_>, op: &'static str, output: &Output) -> Error {
    let stderr = stderr_text(output);
    let contains_any = |text: &[&str]| text.iter().any(|pattern| stderr.contains(pattern));
    let fail = |kind, text: &str| machine.error(kind, op, text);
    let auth_errors = [
        "RAKP 2 HMAC is invalid",
        "unauthorized name",
        "nvalid user name",
        "password invalid",
        "Invalid authentication",
    ];

    if contains_any(&auth_errors) {
        return machine.authentication_error();
    }
    if contains_any(&[UNAUTHORIZED_ROLE, "failed: Insufficient privilege"]) {
        let text = format!("permission denied for user {}", machine.bmc.user);
        return fail(FailureKind::Forbidden, &text)
            .hint("power control requires the OPERATOR privilege level");
    }

    if contains_any(&["nsufficient resources"]) {
        return fail(FailureKind::Throttled, "session limit reached").hint("retry in a minute");
    }
    if contains_any(&["no cipher suite match", "no matching"]) {
        return fail(FailureKind::Refused, "no cipher suite in common with ipmitool")
            .hint("enable cipher suite 17 (requires ipmitool 1.8.19 or later) or 3 on the BMC");
    }

    let network_errors = [
        "Get Auth Capabilities error",
        "Unable to establish",
        "timeout",
        "Address lookup",
        "Could not open socket",
    ];

    if contains_any(&network_errors) {
        return fail(FailureKind::Unreachable, "no IPMI response");
    }
    fail(FailureKind::Refused, &stderr)
}
