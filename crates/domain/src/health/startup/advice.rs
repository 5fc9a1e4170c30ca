//! What to do about a node, given only what its chain shows.

use super::{HostLog, Link, StartupChain, Symptom};
use crate::base::failure::{Failure, LoginFailure};
use crate::base::ids::NodeName;
use crate::cluster::next_boot::{Difference, NextBoot, Topic};

const MAX_FAULTS: usize = 3;

impl StartupChain {
    /// Keeps the differences from the next boot that can also explain a failure in this one.
    pub fn set_faults(&mut self, next_boot: &NextBoot) {
        let Some(link) = self.broken() else { return };
        let has_exited = link.symptom == Some(Symptom::Exits);
        let is_pod = !matches!(link.log, Some(HostLog::Unit(_))) || link.symptom == Some(Symptom::NotStarted);
        let is_relevant = |difference: &&Difference| match difference.topic {
            _ if matches!(link.symptom, Some(Symptom::Stopped | Symptom::Disabled | Symptom::Masked)) => {
                false
            }
            Topic::File | Topic::Certificate => difference.is_fatal,
            Topic::Space => true,
            Topic::Manifest | Topic::Image => is_pod,
            Topic::Server | Topic::HostName => !is_pod && !has_exited,
            Topic::Swap => !is_pod && has_exited,
            Topic::Unit => difference.subject == link.name,
            Topic::Change | Topic::Mount | Topic::Kernel => false,
        };
        self.faults = next_boot.differences.iter().filter(is_relevant).take(MAX_FAULTS).cloned().collect();
    }

    /// Describes the host's faults, and what its boot has changed. Unlike log lines, these may be stored.
    pub fn describe_host(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.faults.iter().map(ToString::to_string).collect();
        if !self.changes.is_empty() {
            lines.push(format!("changed by this boot: {}", self.changes.join("; ")));
        }
        lines
    }

    /// Returns whether the log was read, and neither it nor the host's state explains the broken link.
    pub fn is_unexplained(&self) -> bool {
        let needs_reason = |link: &Link| {
            matches!(
                link.symptom,
                Some(Symptom::Exits | Symptom::Hangs | Symptom::NotStarted | Symptom::Unhealthy)
            )
        };
        self.broken().is_some_and(needs_reason)
            && self.errors.is_empty()
            && self.faults.is_empty()
            && self.unreadable.is_none()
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
            _ if !self.faults.is_empty() => for_fault(&self.faults[0]),
            Symptom::Unresponsive => {
                format!("read sudo journalctl -u {unit} -n 50, then run sudo systemctl restart {unit}")
            }
            Symptom::DamagedData => format!(
                "check the disk and keep a copy of the data; if the other members have quorum, rebuild this one as {} describes",
                crate::cmd!("pitstop explain etcd-member")
            ),
            Symptom::CutOff => {
                "check the connection to the other members: port 2380, firewall and peer certificates"
                    .to_owned()
            }
            Symptom::Hangs if self.errors.is_empty() => {
                format!("see what it waits for with systemctl list-jobs and systemctl status {unit}")
            }
            Symptom::NotStarted => "check its manifest and its image".to_owned(),
            Symptom::Exits | Symptom::Hangs | Symptom::Unhealthy => {
                let goal = if self.errors.is_empty() { "read" } else { "fix the error in" };
                match link.log.as_ref() {
                    Some(HostLog::Unit(unit)) => format!("{goal} the log: sudo journalctl -u {unit} -n 50"),
                    Some(HostLog::Container { container, .. }) => {
                        format!("{goal} the log of {container}, under /var/log/pods")
                    }
                    None => "check how the kubelet is installed and started".to_owned(),
                }
            }
        };
        Some(format!("on {node}, {step}"))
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
        LoginFailure::Refused => format!(
            "{node} refuses SSH connections; on its console, check that it has finished booting and that sshd runs"
        ),
        LoginFailure::Silent | LoginFailure::NoRoute => format!(
            "check the power and the network of {node}, on its console or BMC; only if it is lost, run {}",
            crate::cmd!("pitstop replace {}", node)
        ),
    })
}
