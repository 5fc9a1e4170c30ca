//! Refuses the arguments that cannot work in a Job, or that must not be stored in one.

use crate::cli::{GlobalFlags, RunArgs};
use crate::domain::base::secret::redact;
use crate::domain::base::shell;
use crate::domain::{Failure, FailureKind, ProbeTarget};
use std::net::IpAddr;

const SECRET_HINT: &str = "anyone who can read the Job sees its arguments";

fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Failure {
    Failure::new(FailureKind::Local, message).with_hint(hint)
}

/// Fails unless the run that `args` describe can be handed to a Job.
pub fn validate(global: &GlobalFlags, args: &RunArgs) -> Result<(), Failure> {
    let has_secret = |text: &str| redact(text) != text;
    let patch = args.how.patch.patch_command.as_ref().map(|command| &command.0);
    if patch.is_some_and(|argv| has_secret(&shell::join(argv)) || argv.iter().any(|arg| has_secret(arg))) {
        let hint = format!("{SECRET_HINT}; make the command read the secret from a file on the host");
        return Err(invalid("--patch-command appears to contain a secret", hint));
    }
    if let Some((name, _)) = args.how.accept.accept.iter().find(|(_, reason)| has_secret(reason)) {
        let message = format!("the reason of --accept {name} appears to contain a secret");
        return Err(invalid(message, format!("{SECRET_HINT}; reword the reason")));
    }

    for probe in &global.probe {
        if probe.storable_address().is_none() {
            let message = format!("--probe {} has credentials or a query string", probe.redacted());
            return Err(invalid(message, format!("{SECRET_HINT}; define the probe in the chart's config")));
        }
        if is_loopback(probe) {
            let message = format!("--probe {} is not reachable from a Job", probe.redacted());
            return Err(invalid(message, "use service://NAMESPACE/NAME:PORT/PATH"));
        }
    }
    Ok(())
}

fn is_loopback(probe: &ProbeTarget) -> bool {
    if !matches!(probe, ProbeTarget::Http { .. } | ProbeTarget::Tcp { .. }) {
        return false;
    }
    let authority = probe.host();
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.is_some_and(|host| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()))
}
