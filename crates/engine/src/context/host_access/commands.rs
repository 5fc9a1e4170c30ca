//! Adapts the printed `ssh NODE` commands of plans and hints to hosts that are not reached over SSH.

use crate::setup::hosts::HostAccess;
use crate::setup::plan_input::PlanInput;
use pitstop_backend::host::Via;
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell;
use pitstop_domain::{Kind, NodeRow, Plan, StepKind, cmd};

/// Replaces `ssh NODE` and any `sudo` at the start of each command in `line` with `prefix(NODE)`.
fn replace_ssh(line: &str, prefix: impl Fn(&str) -> String) -> String {
    let replace = |command: &str| {
        let (node, remote) = command.strip_prefix("ssh ")?.split_once(' ')?;
        let without_sudo = remote.strip_prefix("sudo -n ").or_else(|| remote.strip_prefix("sudo "));
        Some(format!("{} {}", prefix(node), without_sudo.unwrap_or(remote)))
    };
    let commands = line.split("; ").map(|command| replace(command).unwrap_or_else(|| command.to_owned()));
    commands.collect::<Vec<_>>().join("; ")
}

impl HostAccess {
    /// Returns `line` for the user to run. If hosts are reached through pods, `ssh NODE` becomes
    /// `kubectl debug`, because the run's own pod no longer exists by then.
    pub(crate) fn adapt_hint(&self, line: &str) -> String {
        if self.via != Via::Pod {
            return line.to_owned();
        }
        replace_ssh(line, |node| {
            cmd!(
                "kubectl -n {} debug node/{} --image={} --profile=sysadmin -i -- nsenter -t 1 -m --",
                self.pod.namespace,
                node,
                self.pod.image
            )
        })
    }
}

/// Makes the equivalent commands of a plan show how the run really reaches each host.
pub(crate) fn adapt_commands(plan: &mut Plan, input: &PlanInput) {
    let service = &input.settings.service;
    let exec = cmd!("kubectl -n {} exec HOST-POD -- nsenter -t 1 -m --", service.hosts.pod.namespace);
    for step in &mut plan.steps {
        let row = step.node.as_ref().and_then(|node| input.cluster.nodes.get(node));
        if let Some(NodeRow { name, .. }) = row.filter(|row| row.platform().is_some()) {
            step.command = step.command.replace(
                &cmd!("ssh {} cat /proc/sys/kernel/random/boot_id", name),
                &cmd!("kubectl get node {} -o jsonpath='{.status.nodeInfo.bootID}'", name),
            );
        }

        // Only SSH can show that a lost node is down.
        if service.hosts.via != Via::Pod || plan.kind == Kind::Replace && step.kind == StepKind::Preflight {
            continue;
        }

        step.command = match &service.patch {
            Some(patch) if step.kind == StepKind::Patch => {
                format!("{exec} {}", redact(&shell::join(&patch.argv)))
            }
            _ => replace_ssh(&step.command, |_| exec.clone()),
        };
    }
}
