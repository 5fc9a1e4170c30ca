//! Requests a reboot of a host, at most once and only after verifying its boot ID.

use super::readiness::REBOOT;
use super::{CommandOutput, HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;

/// A host's response to a reboot request. A rejected request is reported as an error instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebootAnswer {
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
        go: impl Future<Output = Result<(), Error>> + Send,
    ) -> Result<RebootAnswer, Error> {
        permit.check(&Change::Reboot(node.name.clone()))?;
        let target = self.target(node);
        let boot_id = self.boot_id_of(&target).await?;
        if !node.boot_id.is_empty() && node.boot_id != boot_id {
            return Err(Error::new(
                FailureKind::Identity,
                "reboot",
                target.label(),
                format!("it is in boot {boot_id}, but the node's kubelet reported {}", node.boot_id),
            )
            .hint("the address leads to another host, or the host has rebooted meanwhile"));
        }
        let argv = self.as_root(&target, &REBOOT).await?;
        let answer = self.run_after(&target, &argv, go).await;
        // Never reuse this connection, whatever the result.
        if let Some(session) = self.session_kept(&target).await {
            self.forget(&target, &session).await;
            session.leave().await;
        }
        match answer {
            Ok(output) => judge(&output, &argv, &target),
            Err(error) if error.kind == FailureKind::Timeout => Err(error
                .hint("it is unknown whether the host will reboot: read its boot id before asking again")),
            Err(error) => Err(error),
        }
    }
}

/// Interprets the result of the reboot command.
///
/// Exit status 0 and a dropped connection count as accepted. Any other status is a rejection that carries the host's
/// message. A signal leaves the outcome unknown, because the request may already have been submitted.
fn judge(output: &CommandOutput, argv: &[&str], target: &HostTarget) -> Result<RebootAnswer, Error> {
    match (output.status, &output.signal) {
        (Some(0), _) | (None, None) => Ok(RebootAnswer::Requested { status: output.status }),
        (None, Some(signal)) => {
            let message = format!("{} was ended by signal {signal}", argv.join(" "));
            Err(Error::new(FailureKind::Timeout, "reboot", target.label(), message)
                .hint("it is unknown whether the host will reboot: read its boot id before asking again"))
        }
        _ => {
            let mut error = Error::new(FailureKind::Refused, "reboot", target.label(), output.why())
                .because(format!("the command was {}", argv.join(" ")));
            error.code = output.status.and_then(|status| u16::try_from(status).ok());
            // sudo's messages are localized, but its name and "tty" appear in every language.
            let why = output.why().to_lowercase();
            if why.starts_with("sudo: ") && why.contains("tty") {
                error = error.hint("sudo needs a terminal there. In sudoers: Defaults:USER !requiretty");
            } else if why.starts_with("sudo: ") {
                error =
                    error.hint("allow it in sudoers: USER ALL=(root) NOPASSWD: /usr/bin/systemctl reboot");
            }
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(status: Option<u32>, signal: Option<&str>, stderr: &str) -> Result<RebootAnswer, Error> {
        let output = CommandOutput {
            stdout: String::new(),
            stderr: stderr.to_owned(),
            status,
            signal: signal.map(str::to_owned),
        };
        let target = HostTarget::new("cp-1".into(), "10.0.0.1".into(), 22);
        judge(&output, &["sudo", "-n", "/usr/bin/systemctl", "reboot"], &target)
    }

    #[test]
    fn a_cut_connection_is_a_yes_and_a_status_is_the_hosts_word() {
        assert_eq!(judged(Some(0), None, ""), Ok(RebootAnswer::Requested { status: Some(0) }));
        assert_eq!(judged(None, None, ""), Ok(RebootAnswer::Requested { status: None }));
        let refused = judged(Some(1), None, "sudo: a password is required\n").expect_err("refused");
        assert_eq!((refused.kind, refused.code), (FailureKind::Refused, Some(1)));
        assert!(refused.to_string().contains("sudo: a password is required"), "{refused}");
        assert!(refused.hint.is_some_and(|hint| hint.contains("NOPASSWD")));
        let german = judged(Some(1), None, "sudo: Ein Passwort ist notwendig\n").expect_err("refused");
        assert!(german.hint.is_some_and(|hint| hint.contains("NOPASSWD")));
        let unknown = judged(None, Some("TERM"), "").expect_err("unknown");
        assert_eq!(unknown.kind, FailureKind::Timeout);
    }
}
