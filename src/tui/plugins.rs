//! Shows the output of credential plugins, such as device login instructions, in the console's log.

use crate::backend::clock::now;
use crate::console::Msg;
use crate::domain::{Level, LogLine, Origin};
use tokio::sync::mpsc::{Receiver, Sender};

/// Spawns a task that logs each line of plugin output as a warning.
pub(super) fn forward_output(mut output: Receiver<String>, tx: Sender<Msg>) {
    tokio::spawn(async move {
        while let Some(text) = output.recv().await {
            let line =
                LogLine { at: now(), level: Level::Warn, origin: Origin::System, op: None, node: None, text };
            if tx.send(Msg::Log(line)).await.is_err() {
                return;
            }
        }
    });
}
