//! Runs subprocesses from the event loop, handing over the terminal to those that are interactive.

use super::super::child::{self, NodeShell};
use super::super::control::TerminalControl;
use super::App;
use crate::console::Msg;
use crate::domain::{Failure, FailureKind, NodeName};
use ratatui::backend::Backend;
use std::io;

impl<B, O> App<'_, B, O>
where
    B: Backend,
    B::Error: std::fmt::Display,
    O: TerminalControl,
{
    /// Suspends the console and opens an interactive shell on `node`.
    pub(super) fn open_shell(&mut self, node: NodeName) {
        let row = self.model.known.cluster.nodes.get(&node).cloned();
        let hosts = self.executor.hosts();
        let policy = self.model.setup.policy.clone();
        let access = self.executor.host_access();
        let target = self.executor.command_target();
        self.suspend_for_shell(node, || {
            let row = row.ok_or_else(|| Failure::new(FailureKind::NotFound, "the node no longer exists"))?;
            NodeShell::start(&row, hosts.as_ref(), &access, &policy, &target)
        });
    }

    /// Runs a simulation in a child process with `args` and sends the result to the event loop.
    pub(super) fn spawn_rehearsal(&self, args: Vec<String>) {
        let mut global_args = vec!["--context".to_owned(), self.model.setup.policy.context.clone()];
        for (flag, path) in [("--kubeconfig", &self.kubeconfig), ("--config", &self.config)] {
            global_args.extend(path.iter().flat_map(|path| [flag.to_owned(), path.display().to_string()]));
        }
        for (flag, value) in &self.executor.command_target().overrides {
            global_args.push(format!("{flag}={value}"));
        }

        let tx = self.executor.sender();
        tokio::spawn(async move {
            let result = child::run_rehearsal(&global_args, &args).await;
            let _ = tx.send(Msg::Rehearsed(args, Box::new(result))).await;
        });
    }

    fn suspend_for_shell(&mut self, node: NodeName, start: impl FnOnce() -> Result<NodeShell, Failure>) {
        let suspended =
            self.control.suspend().map_err(|error| Failure::new(FailureKind::Local, error.to_string()));
        let started = suspended.and_then(|()| start());
        match started {
            Ok(shell) => self.node_shell = Some(shell),
            Err(failure) => self.resume_console(Msg::ShellEnded(node, Err(failure))),
        }
    }

    /// Resumes the console after the node shell has exited.
    pub(super) fn handle_shell_exit(&mut self, result: Result<(), Failure>) {
        if let Some(shell) = self.node_shell.take() {
            self.resume_console(Msg::ShellEnded(shell.node, result));
        }
    }

    fn resume_console(&mut self, msg: Msg) {
        let resumed = self.control.resume(self.model.setup.has_mouse);
        // Force a full redraw. `Terminal::clear` would query the cursor position, which not every terminal
        // reports.
        self.screen.swap_buffers();
        let cleared = self.screen.backend_mut().clear().map_err(|error| io::Error::other(error.to_string()));
        if let Err(error) = resumed.and(cleared) {
            self.terminal_error = Some(error);
            self.dispatch(Msg::ShutdownRequested(true));
        }
        self.dispatch(msg);
    }
}
