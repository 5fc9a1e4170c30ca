//! Requests a reboot of a host, at most once and only after verifying its boot ID.

use super::readiness::REBOOT_COMMAND;
use super::{CommandOutput, HostTarget, Hosts};
use crate::{Error, Result};
use pitstop_domain::{Change, FailureKind, NodeRow, Permit};

/// A host's response to a reboot request. A rejected request is reported as an error instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebootResponse {
    /// The host accepted the request. `status` is 0, or `None` if the connection closed first, which happens when the
    /// SSH server is stopped early.
    Requested { status: Option<u32> },
}

impl Hosts {
    /// Reboots the host with `systemctl reboot`, through `sudo -n` unless the SSH user is root.
    ///
    /// The boot ID is read first. If it differs from the one the kubelet reported, either the address belongs to
    /// another host or the host has already rebooted, and no request is sent.
    ///
    /// The request is never retried. After a `Timeout` error the outcome is unknown, and the caller must read the boot
    /// ID before trying again.
    ///
    /// `before_send` is awaited immediately before the request is sent. If it fails, its error is returned and nothing
    /// is sent.
    pub async fn reboot(
        &self,
        node: &NodeRow,
        permit: &Permit,
        before_send: impl Future<Output = Result<()>> + Send,
    ) -> Result<RebootResponse> {
        permit.check(&Change::Reboot(node.name.clone()))?;
        let target = self.target(node);
        let boot_id = self.read_boot_id(&target).await?;
        if !node.boot_id.is_empty() && node.boot_id != boot_id {
            let message =
                format!("the host's boot ID is {boot_id}, but the kubelet reported {}", node.boot_id);
            return Err(Error::new(FailureKind::Identity, "reboot", target.label(), message)
                .hint("the address points to a different host, or the host has since rebooted"));
        }
        let argv = self.as_root(&target, &REBOOT_COMMAND).await?;
        let result = self.run_with_hook(&target, &argv, before_send).await;
        // Never reuse this connection, whatever the result.
        if let Some(session) = self.cached_session(&target).await {
            self.discard_session(&target, &session).await;
            session.disconnect().await;
        }
        match result {
            Ok(output) => interpret_output(&output, &argv, &target),
            Err(error) if error.kind == FailureKind::Timeout => {
                Err(error.hint("the host may still reboot; check its boot ID before retrying"))
            }
            Err(error) => Err(error),
        }
    }
}

/// Interprets the result of the reboot command.
///
/// Exit status 0 and a dropped connection count as accepted. Any other status is a rejection that carries the host's
/// message. A signal leaves the outcome unknown, because the request may already have been submitted.
fn interpret_output(output: &CommandOutput, argv: &[&str], target: &HostTarget) -> Result<RebootResponse> {
    match (output.status, &output.signal) {
        (Some(0), _) | (None, None) => Ok(RebootResponse::Requested { status: output.status }),
        (None, Some(signal)) => {
            let message = format!("{} was killed by signal {signal}", argv.join(" "));
            Err(Error::new(FailureKind::Timeout, "reboot", target.label(), message)
                .hint("the host may still reboot; check its boot ID before retrying"))
        }
        _ => {
            let mut error =
                Error::new(FailureKind::Refused, "reboot", target.label(), output.failure_reason())
                    .because(format!("ran {}", argv.join(" ")));
            error.code = output.status.and_then(|status| u16::try_from(status).ok());
            // sudo's messages are localized, but its name and "tty" appear in every language.
            let reason = output.failure_reason().to_lowercase();
            if reason.starts_with("sudo: ") && reason.contains("tty") {
                error = error.hint("sudo requires a terminal; add Defaults:USER !requiretty to sudoers");
            } else if reason.starts_with("sudo: ") {
                error = error.hint("add to sudoers: USER ALL=(root) NOPASSWD: /usr/bin/systemctl reboot");
            }
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interpret(status: Option<u32>, signal: Option<&str>, stderr: &str) -> Result<RebootResponse, Error> {
        let output = CommandOutput {
            stdout: String::new(),
            stderr: stderr.to_owned(),
            status,
            signal: signal.map(str::to_owned),
        };
        let target = HostTarget::new("cp-1".into(), "10.0.0.1".into(), 22);
        interpret_output(&output, &["sudo", "-n", "/usr/bin/systemctl", "reboot"], &target)
    }

    #[test]
    fn interprets_exit_status_disconnect_and_signal() {
        assert_eq!(interpret(Some(0), None, ""), Ok(RebootResponse::Requested { status: Some(0) }));
        assert_eq!(interpret(None, None, ""), Ok(RebootResponse::Requested { status: None }));
        let refused = interpret(Some(1), None, "sudo: a password is required\n").expect_err("refused");
        assert_eq!((refused.kind, refused.code), (FailureKind::Refused, Some(1)));
        assert!(refused.to_string().contains("sudo: a password is required"), "{refused}");
        assert!(refused.hint.is_some_and(|hint| hint.contains("NOPASSWD")));
        let german = interpret(Some(1), None, "sudo: Ein Passwort ist notwendig\n").expect_err("refused");
        assert!(german.hint.is_some_and(|hint| hint.contains("NOPASSWD")));
        let unknown = interpret(None, Some("TERM"), "").expect_err("unknown");
        assert_eq!(unknown.kind, FailureKind::Timeout);
    }
}
