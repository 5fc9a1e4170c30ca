//! Power control over IPMI using `ipmitool`. The password is passed in the environment (`-E`), never on the command
//! line.

use super::{Bmc, Protocol, Switch, wrong_password};
use crate::backend::error::Error;
use crate::backend::process::{self, ProcessError};
use crate::domain::ids::NodeName;
use crate::domain::power::{NextBoot, PowerState};
use crate::domain::report::FailureKind;
use crate::domain::text::clean;
use std::process::Output;
use std::time::Duration;

/// The timeout for one `ipmitool` call, which makes four attempts of several seconds each.
const LIMIT: Duration = Duration::from_secs(40);
/// The `ipmitool` error for a privilege level that the user or the BMC does not have.
const NO_SUCH_ROLE: &str = "unauthorized role";
/// The `ipmitool` errors for an unsupported power action. They count only after "failed:", because `ipmitool` also
/// prints them for its own internal queries.
const NO_SUCH_CHANGE: [&str; 3] = ["Invalid data field", "Invalid command", "Command not supported"];

/// Fetches the chassis power state.
pub(super) async fn status(bmc: &Bmc, node: &NodeName) -> Result<PowerState, Error> {
    let said = ask(bmc, node, "read the power of", &["chassis", "power", "status"]).await?;
    let said = said.to_lowercase();
    if said.contains("power is on") {
        Ok(PowerState::On)
    } else if said.contains("power is off") {
        Ok(PowerState::Off)
    } else {
        Ok(PowerState::Other(clean(said.trim())))
    }
}

/// Requests a power action. Returns `false` if the BMC does not support it, as is allowed for a power cycle (IPMI 2.0,
/// section 28.3).
pub(super) async fn change(bmc: &Bmc, node: &NodeName, to: Switch) -> Result<bool, Error> {
    let verb = match to {
        Switch::On => "on",
        Switch::Off => "off",
        Switch::Cycle => "cycle",
    };
    match ask(bmc, node, "change the power of", &["chassis", "power", verb]).await {
        Ok(_) => Ok(true),
        Err(error) if NO_SUCH_CHANGE.iter().any(|why| error.message.contains(&format!("failed: {why}"))) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Sets the device for the next boot.
pub(super) async fn boot_from(bmc: &Bmc, node: &NodeName, next: NextBoot) -> Result<(), Error> {
    ask(bmc, node, "set the next boot of", &["chassis", "bootdev", next.word()]).await.map(drop)
}

/// Runs `ipmitool` and returns its stdout.
///
/// Uses the OPERATOR privilege level, which is sufficient for power control, and falls back to ADMINISTRATOR if that
/// level is unavailable.
async fn ask(bmc: &Bmc, node: &NodeName, op: &'static str, words: &[&str]) -> Result<String, Error> {
    let mut output = run(bmc, node, op, "OPERATOR", words).await?;
    if !output.status.success() && said(&output).contains(NO_SUCH_ROLE) {
        output = run(bmc, node, op, "ADMINISTRATOR", words).await?;
    }
    let (asked, answered) = (words.join(" "), format!("{}{}", output.status, last_line(&output)));
    tracing::info!(%node, bmc = bmc.host, asked, answered, "ipmi");
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failure(bmc, node, op, &output))
}

async fn run(
    bmc: &Bmc,
    node: &NodeName,
    op: &'static str,
    level: &str,
    words: &[&str],
) -> Result<Output, Error> {
    let Protocol::Ipmi { program, interface } = &bmc.protocol else {
        return Err(Error::new(FailureKind::Unexpected, op, bmc.label(node), "it does not speak IPMI"));
    };
    let fail = |kind, why: String| Error::new(kind, op, bmc.label(node), why);
    let password = bmc.password(node).await?;
    let mut command = process::command(program);
    // Without -v, a wrong password and an unreachable BMC produce the same error. -vvv would print keys.
    command.args(["-I", interface, "-H", &bmc.host, "-U", &bmc.user, "-E", "-v", "-N", "1", "-R", "3"]);
    command.args(["-L", level]);
    if let Some(port) = bmc.port {
        command.arg("-p").arg(port.to_string());
    }
    command.args(words).env("IPMI_PASSWORD", password.as_str()).env("IPMITOOL_PASSWORD", password.as_str());
    process::output(&mut command, LIMIT).await.map_err(|error| match error {
        ProcessError::Io(error) => {
            fail(FailureKind::Local, format!("{}: {error}", program.display())).hint("install ipmitool")
        }
        ProcessError::Timeout => fail(FailureKind::Timeout, "ipmitool did not end in time".to_owned()),
    })
}

fn said(output: &Output) -> String {
    clean(&String::from_utf8_lossy(&output.stderr))
}

fn last_line(output: &Output) -> String {
    let text = if output.status.success() { &output.stdout } else { &output.stderr };
    let text = String::from_utf8_lossy(text);
    text.lines()
        .rfind(|line| !line.trim().is_empty())
        .map_or_else(String::new, |line| format!(": {}", clean(line)))
}

/// Converts the output of a failed `ipmitool` call into a one-line error. `ipmitool` does not print the password.
fn failure(bmc: &Bmc, node: &NodeName, op: &'static str, output: &Output) -> Error {
    let text = said(output);
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let fail = |kind, words: &str| Error::new(kind, op, bmc.label(node), words);
    let refused = [
        "RAKP 2 HMAC is invalid",
        "unauthorized name",
        "nvalid user name",
        "password invalid",
        "Invalid authentication",
    ];
    if has(&refused) {
        return wrong_password(bmc, node);
    }
    if has(&[NO_SUCH_ROLE, "failed: Insufficient privilege"]) {
        let words = format!("the user {} may not do this", bmc.user);
        return fail(FailureKind::Forbidden, &words).hint("power needs the privilege level OPERATOR there");
    }
    if has(&["nsufficient resources"]) {
        return fail(FailureKind::Throttled, "it has no more sessions to give").hint("retry in a minute");
    }
    if has(&["no cipher suite match", "no matching"]) {
        return fail(FailureKind::Refused, "it accepts no cipher suite that ipmitool offers")
            .hint("ipmitool 1.8.19 and newer offer suite 17; on the controller, allow it or suite 3");
    }
    let unreachable = [
        "Get Auth Capabilities error",
        "Unable to establish",
        "timeout",
        "Address lookup",
        "Could not open socket",
    ];
    if has(&unreachable) {
        return fail(FailureKind::Unreachable, "it does not answer over IPMI");
    }
    fail(FailureKind::Refused, &text)
}
