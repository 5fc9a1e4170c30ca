//! Checks what an earlier run left behind against both the Kubernetes API and etcd.

use super::change_status;
use super::journal::Record;
use crate::setup::locate::locate_etcd;
use crate::setup::settings::Backends;
use futures::FutureExt as _;
use pitstop_domain::run::undo::defrag::disarm;
use pitstop_domain::{EtcdView, Failure, LeftoverChange, LeftoverState, cmd};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(7);

/// Returns what `record`'s run left behind, each entry with its current state. Read-only.
pub async fn verify(backends: &Backends, record: &Record) -> Vec<LeftoverChange> {
    let mut entries =
        change_status::verify(&backends.cluster, &backends.settings.lease_namespace, record).await;
    let position = record.leftovers().iter().position(|left| left.change == Some(disarm()));
    if let Some(entry) = position.and_then(|position| entries.get_mut(position))
        && change_status::is_same_cluster(&backends.cluster, record).await
    {
        let found = |what: &str, now| LeftoverChange { what: what.to_owned(), now: Some(now) };
        *entry = match tokio::time::timeout(TIMEOUT, has_alarm(backends).boxed()).await {
            Ok(Ok(true)) => found(
                &format!("etcd is full and rejects writes; run {}", cmd!("pitstop defrag")),
                LeftoverState::Still,
            ),
            Ok(Ok(false)) => found("the etcd NOSPACE alarm is no longer active", LeftoverState::PutBack),
            Ok(Err(failure)) => found(&entry.what, LeftoverState::Unknown(failure.to_line())),
            Err(_) => found(&entry.what, LeftoverState::Unknown("etcd did not respond in time".to_owned())),
        };
    }
    entries
}

pub(crate) async fn has_alarm(backends: &Backends) -> Result<bool, Failure> {
    let etcd = backends.etcd.as_ref().ok_or_else(|| failure!(Local, "etcd is not configured"))?;
    locate_etcd(backends, &backends.cluster.list_node_objects().await?).await;
    let view = etcd.fetch_status().await?;
    // A member without a leader may not have seen the latest alarms.
    let is_current = |cluster: &EtcdView| cluster.members.iter().any(|member| cluster.is_led_by(member));
    match view.clusters().any(EtcdView::has_nospace) {
        false if !view.clusters().all(is_current) => {
            Err(failure!(Unreachable, "etcd has no reachable leader"))
        }
        has_alarm => Ok(has_alarm),
    }
}
