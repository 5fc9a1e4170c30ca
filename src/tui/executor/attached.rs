//! Follows runs that a Job drives, and sends commands to them.

use super::{Executor, forward_run_events, not_connected};
use crate::console::{Effect, Msg};
use crate::engine::attach;
use tokio_util::task::AbortOnDropHandle;

impl Executor {
    /// Executes `Attach` or `Send`. An attached run is not one of the console's own, so quitting does not
    /// stop it.
    pub(super) fn execute_remote(&mut self, effect: Effect) -> Option<Msg> {
        let backends = self.connection.as_ref().map(|open| open.backends.clone());
        let tx = self.tx.clone();
        match (effect, backends) {
            (Effect::Attach { op, run }, Some(backends)) => {
                let task = tokio::spawn(forward_run_events(op, attach::connect(backends, run, op), tx));
                self.attached.retain(|task| !task.is_finished());
                self.attached.push(AbortOnDropHandle::new(task));
            }
            (Effect::Send { op, run, position, command, permit }, Some(backends)) => {
                tokio::spawn(self.command_target().scope(async move {
                    let sent = attach::send(&backends, &run, position, command.clone(), &permit).await;
                    drop(tx.send(Msg::RemoteCommandResult(op, sent.map(|()| command))).await);
                }));
            }
            (Effect::Attach { op, .. }, None) => return Some(Msg::RunLost(op, not_connected())),
            (Effect::Send { op, .. }, None) => {
                return Some(Msg::RemoteCommandResult(op, Err(not_connected())));
            }
            _ => {}
        }
        None
    }
}
