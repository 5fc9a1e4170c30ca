//! Requests a reboot of a host, at most once and only after verifying its boot ID.

use crate::host::exec::{COMMAND_TIMEOUT, collect};
use crate::host::inspect::facts::BOOT_ID_PATH;
use crate::host::inspect::readiness::REBOOT_COMMAND;
use crate::host::{CommandOutput, HostTarget, Hosts, quote};
use crate::{Clearance, Error, Result};
use pitstop_domain::{Change, FailureKind, NodeRow, Permit};
use tokio::time::timeout;

/// The exit status of a reboot command that found another boot ID.
const OTHER_BOOT: u32 = 97;

/// A host's response to a reboot request. A rejected request is reported as an error instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebootResponse {
    /// The host accepted the request. `status` is 0, or `None` if the connection closed first, which happens
    /// when the SSH server is stopped early. With a pod, `None` proves nothing, because the API server may
    /// have closed it.
    Requested { status: Option<u32> },
}

impl Hosts {
    /// Reboots the host with `systemctl reboot`, through `sudo -n` unless the SSH user is root.
    ///
    /// The boot ID is read first. If it differs from the one the kubelet reported, either the address belongs
    /// to another host or the host has already rebooted, and no request is sent.
    ///
    /// The request is never retried. After a `Timeout` error the outcome is unknown, and the caller must read
    /// the boot ID before trying again.
    ///
    /// `before_send` is awaited immediately before the request is sent. If it fails, its error is returned
    /// and nothing is sent.
    pub async fn reboot(
        &self,
        node: &NodeRow,
        permit: &Permit,
        before_send: impl Future<Output = Result<Clearance>> + Send,
    ) -> Result<RebootResponse> {
        permit.check(&Change::Reboot(node.name.clone()))?;
        let before_send = async { before_send.await?.redeem(&node.name) };
        let target = self.target(node);
        let boot_id = self.read_boot_id(&target).await?;
        if !node.boot_id.is_empty() && node.boot_id != boot_id {
            let message =
                format!("the host's boot ID is {boot_id}, but the kubelet reported {}", node.boot_id);
            return Err(Error::new(FailureKind::Identity, "reboot", target.label(), message)
                .hint("the address points to a different host, or the host has since rebooted"));
        }

        let Some(ssh) = self.ssh() else { return self.reboot_from_pod(&target, &boot_id, before_send).await };
        let argv = self.as_root(&target, &REBOOT_COMMAND).await?;
        let result = self.run_with_hook(&target, &argv, before_send).await;

        // Never reuse this connection, whatever the result.
        ssh.disconnect(&target).await;
        match result {
            Ok(output) => interpret_output(&output, &argv, &target),
            Err(error) if error.kind == FailureKind::Timeout => {
                Err(error.hint("the host may still reboot; check its boot ID before retrying"))
            }
            Err(error) => Err(error),
        }
    }

    /// Reboots the host if it still has `boot_id`. The comparison is part of the command, so that a request
    /// which is delayed on its way through the API server cannot reboot the host a second time.
    async fn reboot_from_pod(
        &self,
        target: &HostTarget,
        boot_id: &str,
        before_send: impl Future<Output = Result<()>> + Send,
    ) -> Result<RebootResponse> {
        let compare = quote::join_args(&["grep", "-q", "-x", "-F", "-e", boot_id])?;
        let line = format!("cat {BOOT_ID_PATH} | {compare} || exit {OTHER_BOOT}; systemctl reboot");
        let running = self.transport().start(target, line, Box::pin(before_send)).await?;
        // The stream may stall instead of closing when the kubelet or an API server goes down.
        let output = timeout(COMMAND_TIMEOUT, collect(running)).await.map(|(output, _)| output).ok();

        match output.filter(|output| output.status.is_some()) {
            None => Ok(RebootResponse::Requested { status: None }),
            Some(output) if output.status == Some(OTHER_BOOT) => {
                let message = format!("the host's boot ID is no longer {boot_id}");
                Err(Error::new(FailureKind::Identity, "reboot", target.label(), message)
                    .hint("the host has rebooted in the meantime; retry to continue without another reboot"))
            }
            Some(output) => interpret_output(&output, &["systemctl", "reboot"], target),
        }
    }
}

/// Interprets the result of the reboot command.
///
/// Exit status 0 and a dropped connection count as accepted. A signal leaves the outcome unknown, because the
/// request may already have been submitted. So does a status above 128, which neither sudo nor systemctl
/// returns: it is that of a shell that saw a signal, or of a relaying ssh that lost its connection. Any other
/// status is a rejection that carries the host's message.
fn interpret_output(output: &CommandOutput, argv: &[&str], target: &HostTarget) -> Result<RebootResponse> {
    let unknown = |end: String| {
        Err(Error::new(FailureKind::Timeout, "reboot", target.label(), format!("{} {end}", argv.join(" ")))
            .hint("the host may still reboot; check its boot ID before retrying"))
    };

    match (output.status, &output.signal) {
        (Some(0), _) | (None, None) => Ok(RebootResponse::Requested { status: output.status }),
        (None, Some(signal)) => unknown(format!("was killed by signal {signal}")),
        (Some(status @ 129..), _) => unknown(format!("was interrupted with status {status}")),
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
