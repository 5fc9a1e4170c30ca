//! Background tasks for host effects: unlocking SSH keys, trusting host keys, and querying power state and
//! pending reboots.

use crate::backend::{Bmc, Cluster, Hosts};
use crate::console::Msg;
use crate::domain::cluster::host::power::PowerReading;
use crate::domain::{Failure, FailureKind, Generation, NodeName, NodeRow, SshPrompt, UnknownHost};
use crate::engine::needed::query_host;
use futures::{StreamExt, stream};
use std::path::PathBuf;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

const MAX_CONCURRENT_QUERIES: usize = 4;

/// Unlocks the SSH key at `path` in the background and sends `Msg::Unlocked`.
pub(super) fn spawn_unlock(hosts: Hosts, path: String, passphrase: Zeroizing<String>, tx: mpsc::Sender<Msg>) {
    tokio::spawn(async move {
        let result = hosts.unlock(&PathBuf::from(&path), passphrase).await;
        let _ = tx.send(Msg::Unlocked(path, result.map_err(Into::into))).await;
    });
}

/// Records the key of an unknown host in the background and sends `Msg::Trusted`.
pub(super) fn spawn_trust(hosts: Hosts, host: UnknownHost, tx: mpsc::Sender<Msg>) {
    tokio::spawn(async move {
        let name = host.name.clone();
        let result = tokio::task::spawn_blocking(move || hosts.trust(&host)).await;
        let result = result.unwrap_or_else(|error| {
            Err(crate::backend::error::Error::new(
                crate::domain::base::failure::FailureKind::Unexpected,
                "save the host key for",
                &name,
                error.to_string(),
            ))
        });
        let _ = tx.send(Msg::Trusted(name, result.map_err(Into::into))).await;
    });
}

/// Queries a node's BMC for its power state in the background and sends `Msg::Power`.
pub(super) fn spawn_power_query(
    bmc: Option<Bmc>,
    generation: Generation,
    node: NodeName,
    tx: mpsc::Sender<Msg>,
) {
    tokio::spawn(async move {
        let state = match bmc {
            Some(bmc) => bmc.fetch_power_state(&node).await.map_err(Failure::from),
            None => Err(Failure::new(FailureKind::Local, format!("no BMC is configured for {node}"))),
        };
        let reading = PowerReading { at: crate::backend::clock::now(), state };
        let _ = tx.send(Msg::Power(generation, node, reading)).await;
    });
}

/// Checks which hosts need a reboot, a few at a time, and sends each result as it arrives.
pub(super) fn spawn_reboot_need_query(
    cluster: Cluster,
    hosts: Hosts,
    generation: Generation,
    rows: Vec<NodeRow>,
    tx: mpsc::Sender<Msg>,
    cancel: CancellationToken,
) {
    let query = async move {
        let results = stream::iter(rows).map(|row| {
            let cluster = cluster.clone();
            let hosts = hosts.clone();
            async move {
                let need = query_host(&cluster, &hosts, &row).await;
                (row.name, need)
            }
        });

        let mut results = std::pin::pin!(results.buffer_unordered(MAX_CONCURRENT_QUERIES));
        while let Some((node, need)) = results.next().await {
            if tx.send(Msg::RebootNeed(generation, node, need)).await.is_err() {
                return;
            }
        }
    };

    tokio::spawn(async move {
        let _ = cancel.run_until_cancelled(query).await;
    });
}

/// Sends the pending SSH prompts to the event loop, initially and after every change.
pub(super) async fn forward_prompts(
    mut rx: watch::Receiver<Vec<SshPrompt>>,
    generation: Generation,
    tx: mpsc::Sender<Msg>,
) {
    loop {
        let prompts = rx.borrow_and_update().clone();
        if tx.send(Msg::SshPrompts(generation, prompts)).await.is_err() || rx.changed().await.is_err() {
            return;
        }
    }
}
