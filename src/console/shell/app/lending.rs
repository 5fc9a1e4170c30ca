//! Runs subprocesses from the event loop, handing over the terminal to those that are interactive.

use super::super::guest::{self, NodeShell};
use super::super::outside::Outside;
use super::App;
use crate::console::msg::Msg;
use crate::domain::ids::NodeName;
use crate::domain::report::{FailureKind, Report};
use ratatui::backend::Backend;
use std::io;

impl<B, O> App<'_, B, O>
where
    B: Backend,
    B::Error: std::fmt::Display,
    O: Outside,
{
    /// Suspends the console and opens an interactive shell on `node`.
    pub(super) fn open_shell(&mut self, node: NodeName) {
        let row = self.model.known.cluster.nodes.get(&node).cloned();
        let (hosts, policy) = (self.executor.hosts(), self.model.setup.policy.clone());
        let kubeconfig = self.kubeconfig.clone();
        self.lend(node, || {
            let row = row.ok_or_else(|| Report::new(FailureKind::NotFound, "the node is gone"))?;
            NodeShell::start(&row, hosts.as_ref(), &policy, kubeconfig.as_deref())
        });
    }

    /// Runs a simulation in a child process with `args` and sends the result to the event loop.
    pub(super) fn rehearse(&self, words: Vec<String>) {
        let mut globals = vec!["--context".to_owned(), self.model.setup.policy.context.clone()];
        for (flag, path) in [("--kubeconfig", &self.kubeconfig), ("--config", &self.config)] {
            globals.extend(path.iter().flat_map(|path| [flag.to_owned(), path.display().to_string()]));
        }
        let to = self.executor.inlet();
        tokio::spawn(async move {
            let found = guest::rehearse(&globals, &words).await;
            let _ = to.send(Msg::Rehearsed(words, Box::new(found))).await;
        });
    }

    fn lend(&mut self, node: NodeName, start: impl FnOnce() -> Result<NodeShell, Report>) {
        let lent = self.outside.lend().map_err(|error| Report::new(FailureKind::Local, error.to_string()));
        let started = lent.and_then(|()| start());
        match started {
            Ok(guest) => self.guest = Some(guest),
            Err(report) => self.take_back(Msg::ShellEnded(node, Err(report))),
        }
    }

    /// Resumes the console after the node shell has exited.
    pub(super) fn come_back(&mut self, ended: Result<(), Report>) {
        if let Some(guest) = self.guest.take() {
            self.take_back(Msg::ShellEnded(guest.node, ended));
        }
    }

    fn take_back(&mut self, told: Msg) {
        let taken = self.outside.take_back(self.model.setup.has_mouse);
        // Force a full redraw. `Terminal::clear` would query the cursor position, which not every terminal reports.
        self.screen.swap_buffers();
        let cleared = self.screen.backend_mut().clear().map_err(|error| io::Error::other(error.to_string()));
        if let Err(error) = taken.and(cleared) {
            self.lost = Some(error);
            self.take(Msg::EndAsked(true));
        }
        self.take(told);
    }
}
