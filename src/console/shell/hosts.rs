//! Background tasks for host effects: unlocking SSH keys, trusting host keys, and querying power state and pending
//! reboots.

use crate::backend::host::Hosts;
use crate::backend::power::Bmc;
use crate::console::msg::Msg;
use crate::domain::host::{HostQuestion, Need, RebootNeed, UnknownHost};
use crate::domain::ids::{Generation, NodeName};
use crate::domain::node::NodeRow;
use crate::domain::power::PowerReading;
use crate::domain::report::{FailureKind, Report};
use futures::{StreamExt, stream};
use std::path::PathBuf;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

const AT_ONCE: usize = 4;

/// Unlocks the SSH key at `path` in the background and sends `Msg::Unlocked`.
pub(super) fn unlock(hosts: Hosts, path: String, passphrase: Zeroizing<String>, to: mpsc::Sender<Msg>) {
    tokio::spawn(async move {
        let opened = hosts.unlock(&PathBuf::from(&path), passphrase).await;
        let _ = to.send(Msg::Unlocked(path, opened.map_err(Into::into))).await;
    });
}

/// Records the key of an unknown host in the background and sends `Msg::Trusted`.
pub(super) fn trust(hosts: Hosts, host: UnknownHost, to: mpsc::Sender<Msg>) {
    tokio::spawn(async move {
        let name = host.name.clone();
        let recorded = tokio::task::spawn_blocking(move || hosts.trust(&host)).await;
        let recorded = recorded.unwrap_or_else(|error| {
            Err(crate::backend::error::Error::new(
                crate::domain::report::FailureKind::Unexpected,
                "record the key of",
                &name,
                error.to_string(),
            ))
        });
        let _ = to.send(Msg::Trusted(name, recorded.map_err(Into::into))).await;
    });
}

/// Queries a node's BMC for its power state in the background and sends `Msg::Power`.
pub(super) fn ask_power(bmc: Option<Bmc>, generation: Generation, node: NodeName, to: mpsc::Sender<Msg>) {
    tokio::spawn(async move {
        let state = match bmc {
            Some(bmc) => bmc.status(&node).await.map_err(Report::from),
            None => Err(Report::new(
                FailureKind::Local,
                format!("no management controller (BMC) is configured for {node}"),
            )),
        };
        let reading = PowerReading { at: crate::backend::clock::now(), state };
        let _ = to.send(Msg::Power(generation, node, reading)).await;
    });
}

/// Checks which hosts need a reboot, a few at a time, and sends each result as it arrives.
pub(super) fn ask_need(
    hosts: Hosts,
    generation: Generation,
    rows: Vec<NodeRow>,
    to: mpsc::Sender<Msg>,
    cancel: CancellationToken,
) {
    let asking = async move {
        let answers = stream::iter(rows).map(|row| {
            let hosts = hosts.clone();
            async move {
                let need = hosts.reboot_need(&row).await.unwrap_or_else(|error| RebootNeed {
                    at: crate::backend::clock::now(),
                    need: Need::Unknown(error.report().line()),
                });
                hosts.was_shown(&row.name);
                (row.name, need)
            }
        });
        let mut answers = std::pin::pin!(answers.buffer_unordered(AT_ONCE));
        while let Some((node, need)) = answers.next().await {
            if to.send(Msg::Need(generation, node, need)).await.is_err() {
                return;
            }
        }
    };
    tokio::spawn(async move {
        let _ = cancel.run_until_cancelled(asking).await;
    });
}

/// Sends the pending SSH prompts to the event loop, initially and after every change.
pub(super) async fn tell_questions(
    mut asked: watch::Receiver<Vec<HostQuestion>>,
    generation: Generation,
    to: mpsc::Sender<Msg>,
) {
    loop {
        let questions = asked.borrow_and_update().clone();
        if to.send(Msg::Questions(generation, questions)).await.is_err() || asked.changed().await.is_err() {
            return;
        }
    }
}
