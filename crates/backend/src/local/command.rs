//! Prepares a configured command. Every kind gets the same placeholders and the run's cluster.

use super::group::{ProcessGroup, Reaper};
use super::kubeconfig::CommandKubeconfig;
use super::run_kubeconfig::RunKubeconfig;
use crate::host::is_host_name;
use crate::{Error, Result, process};
use pitstop_domain::FailureKind;
use pitstop_domain::base::command::CommandTarget;
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell::placeholder;
use std::sync::{Arc, Weak};
use tokio::process::{Child, Command};

/// The values of `{context}`, `{node}` and `{address}`.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub context: &'a str,
    /// `None` if the command concerns no node.
    pub node: Option<&'a str>,
    pub address: Option<&'a str>,
}

impl Subject<'_> {
    /// Fills in the placeholders. A name or an address must be a valid host name, so that it cannot pass for
    /// an option.
    pub fn fill(&self, template: &[String]) -> Result<Vec<String>> {
        let mut values = vec![("context", self.context)];
        let Some(node) = self.node else { return Ok(placeholder::fill_all(template, &values)) };
        for (name, value, problem) in [
            ("node", node, "the node name is not a valid host name"),
            ("address", self.address.unwrap_or_default(), "the node has no valid address"),
        ] {
            if placeholder::is_used(template, name) && !is_host_name(value) {
                return Err(Error::new(FailureKind::Denied, "expand the command for", node, problem));
            }
            values.push((name, value));
        }
        Ok(placeholder::fill_all(template, &values))
    }
}

/// A configured command that is ready to start on this machine.
#[derive(Debug, Clone)]
pub struct LocalCommand {
    argv: Vec<String>,
    target: Arc<CommandTarget>,
    run: Weak<RunKubeconfig>,
}

/// A process to start, and the kubeconfig that must last as long as it runs.
pub(crate) struct PreparedCommand {
    pub command: Command,
    pub kubeconfig: CommandKubeconfig,
}

impl LocalCommand {
    /// Fails if a placeholder has no valid value.
    pub fn new(template: &[String], subject: Subject<'_>, target: Arc<CommandTarget>) -> Result<Self> {
        Ok(Self { argv: subject.fill(template)?, target, run: Weak::new() })
    }

    pub(crate) fn in_run(self, run: Weak<RunKubeconfig>) -> Self {
        Self { run, ..self }
    }

    /// Returns a command that pitstop has composed. It has no placeholders, and selects its cluster with
    /// flags.
    pub fn plain(args: &[impl AsRef<str>]) -> Self {
        Self {
            argv: args.iter().map(|arg| arg.as_ref().to_owned()).collect(),
            target: Arc::default(),
            run: Weak::new(),
        }
    }

    pub fn argv(&self) -> &[String] {
        &self.argv
    }

    /// Returns the program for messages. It is redacted, because it may be a whole command line.
    pub fn program(&self) -> String {
        redact(self.argv.first().map_or("", String::as_str))
    }

    /// Builds the process, with the run's kubeconfig.
    pub(crate) fn build(&self) -> Result<PreparedCommand> {
        let Some((program, arguments)) = self.argv.split_first() else {
            return Err(Error::local("run", "", "the command is empty"));
        };

        let mut command = process::command(program);
        command.args(arguments);
        let run = self.run.upgrade().unwrap_or_default();
        let kubeconfig = CommandKubeconfig::attach_in(run, &mut command, &self.target)?;
        Ok(PreparedCommand { command, kubeconfig })
    }

    /// Starts what [`Self::build`] has returned, in a process group that ends if pitstop does.
    pub(super) async fn spawn(&self, prepared: PreparedCommand) -> Result<(Child, ProcessGroup)> {
        let PreparedCommand { mut command, kubeconfig } = prepared;
        let reaper = Reaper::start(self.target.state_dir.as_deref(), &kubeconfig).await;
        let child = command.kill_on_drop(false).process_group(0).spawn().map_err(|error| {
            let advice =
                super::advice_for_missing(&self.program()).unwrap_or("install it, or correct the command");
            Error::local("run", self.program(), error).hint(advice)
        })?;
        let group = ProcessGroup::new(&child, reaper, kubeconfig);
        Ok((child, group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_placeholders_and_rejects_unsafe_values() {
        let template = ["talosctl", "-n", "{address}", "--why={node} in {context}"].map(str::to_owned);
        let fill = |node, address| {
            Subject { context: "eu", node: Some(node), address: Some(address) }.fill(&template)
        };
        assert_eq!(
            fill("cp-1", "10.0.0.1").expect("filled"),
            ["talosctl", "-n", "10.0.0.1", "--why=cp-1 in eu"]
        );
        for (name, address) in
            [("-x", "10.0.0.1"), ("cp-1", "$(reboot)"), ("cp-1", "--all"), ("a b", "10.0.0.1")]
        {
            assert_eq!(fill(name, address).expect_err(name).kind, FailureKind::Denied);
        }
    }
}
