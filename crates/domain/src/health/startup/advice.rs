//! What to do about a node, given only what its chain shows.

use super::{HostLog, Link, StartupChain, Symptom};
use crate::base::failure::{Failure, LoginFailure};
use crate::base::ids::NodeName;
use crate::cluster::host::next_boot::{Difference, NextBoot, Topic};

const MAX_FAULTS: usize = 3;

pub(crate) const CHECK_PEERS: &str =
    "check the connection to the other members: port 2380, firewall and peer certificates";

impl StartupChain {
    /// Adds what was found on the host. A finding counts as the cause only if the quoted error names it.
    pub fn set_faults(&mut self, next_boot: &NextBoot) {
        if self.broken().is_none() {
            return;
        }

        let is_named = |fault: &Difference| {
            // A component's own name is in most of its errors.
            !matches!(fault.topic, Topic::Unit | Topic::Change)
                && fault.subject.rsplit(' ').next().is_some_and(|name| self.errors.mentions(name))
        };
        let mut faults = next_boot.differences.clone();
        faults.sort_by_key(|fault| !is_named(fault));
        faults.truncate(MAX_FAULTS);
        self.is_first_fault_named = !self.is_log_tail && faults.first().is_some_and(is_named);
        self.faults = faults;
        self.edits
            .extend(next_boot.facts.list_pending().map(|list| format!("changed since its boot: {list}")));
    }

    /// Returns the finding that the quoted error names.
    pub fn cause(&self) -> Option<&Difference> {
        if self.is_first_fault_named { self.faults.first() } else { None }
    }

    /// Describes the host's faults, and what its boot has changed. Unlike log lines, these may be stored.
    pub fn describe_host(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.cause().map(ToString::to_string));
        let others = self.faults.iter().skip(lines.len());
        let kubelet =
            self.links.iter().find(|link| link.name == super::READY_LINK).and_then(|it| it.log.as_ref());
        if let Some(unit) = kubelet.map(HostLog::name)
            && self.is_attempt_old
        {
            lines.push(format!("not retried since; once this is fixed, run sudo systemctl restart {unit}"));
        }
        lines.extend(others.map(|fault| format!("also found: {}", fault.with_hint())));
        if !self.changes.is_empty() {
            lines.push(format!("changed by this boot: {}", self.changes.join("; ")));
        }
        lines.extend(self.edits.clone());
        lines
    }

    /// Returns whether the log was read, and none of its lines is known to explain the broken link.
    pub fn is_unexplained(&self) -> bool {
        let needs_reason = |link: &Link| {
            matches!(
                link.symptom,
                Some(Symptom::Exits | Symptom::Hangs | Symptom::NotStarted | Symptom::Unhealthy)
            )
        };
        self.broken().is_some_and(needs_reason) && !self.has_quoted_error() && self.unreadable.is_none()
    }

    fn has_quoted_error(&self) -> bool {
        !self.errors.is_empty() && !self.is_log_tail
    }

    /// Returns the next step, or `None` if the chain shows nothing to act on.
    pub fn next_step(&self, node: &NodeName) -> Option<String> {
        if let ([_], Some(failure)) = (&self.links[..], &self.unreadable) {
            return for_unread_host(node, failure);
        }

        let link = self.broken()?;
        let unit = link.log.as_ref().map_or(link.name.as_str(), HostLog::name);
        let step = match link.symptom? {
            Symptom::Stopped => format!("run sudo systemctl start {unit}, unless it was stopped on purpose"),
            Symptom::Disabled => format!("run sudo systemctl enable --now {unit}"),
            Symptom::Masked => format!("run sudo systemctl unmask {unit}, and start it"),
            Symptom::StaleStatus => {
                format!("wait 2 minutes; if it is still not Ready, run sudo systemctl restart {unit}")
            }
            Symptom::Unresponsive => {
                format!("read sudo journalctl -u {unit} -n 50, then run sudo systemctl restart {unit}")
            }
            Symptom::DamagedData => format!(
                "check the disk and keep a copy of the data; if the other members have quorum, rebuild this one as {} describes",
                crate::cmd!("pitstop explain etcd-member")
            ),
            Symptom::CutOff => CHECK_PEERS.to_owned(),
            Symptom::Hangs if !self.has_quoted_error() => {
                format!("see what it waits for with systemctl list-jobs and systemctl status {unit}")
            }
            // A pod that was not started has no log of its own.
            Symptom::NotStarted if matches!(link.log, Some(HostLog::Container { .. })) => {
                "read the kubelet's log: sudo journalctl -u kubelet -n 50".to_owned()
            }
            Symptom::NotStarted | Symptom::Exits | Symptom::Hangs | Symptom::Unhealthy => {
                let goal = if self.has_quoted_error() && self.cause().is_none() {
                    "fix the error in"
                } else {
                    "read"
                };
                match link.log.as_ref() {
                    Some(HostLog::Unit(unit)) => format!("{goal} the log: sudo journalctl -u {unit} -n 50"),
                    Some(HostLog::Container { container, .. }) => {
                        format!("{goal} the log of {container}, under /var/log/pods")
                    }
                    None => "check how the kubelet is installed and started".to_owned(),
                }
            }
        };
        let repair = self.cause().map(|fault| format!("{}; then ", for_fault(fault))).unwrap_or_default();
        Some(format!("on {node}, {repair}{step}"))
    }
}

/// Only a fatal fault shows that its subject is what needs the repair.
fn for_fault(fault: &Difference) -> String {
    if fault.is_fatal { format!("repair {}: {}", fault.subject, fault.hint) } else { fault.hint.clone() }
}

fn for_unread_host(node: &NodeName, failure: &Failure) -> Option<String> {
    Some(match failure.no_login? {
        LoginFailure::NotAccepted => {
            format!("{node} is running; to see its components, restore the SSH login")
        }
        LoginFailure::Booting => {
            format!("on the console of {node}, check which service delays its boot or shutdown")
        }
        LoginFailure::Refused => format!(
            "{node} refuses SSH connections; on its console, check that it has finished booting and that sshd runs"
        ),
        LoginFailure::Silent | LoginFailure::NoRoute => format!(
            "check the power and the network of {node}, on its console or BMC; only if it is lost, run {}",
            crate::cmd!("pitstop replace {}", node)
        ),
    })
}
