//! Checks what an earlier run left behind against both the Kubernetes API and etcd.

use super::journal::{History, Record};
use super::{change_status, remote_runs, unfinished};
use crate::setup::locate::locate_etcd;
use crate::setup::settings::Backends;
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::identity::Kinship;
use pitstop_domain::run::undo::defrag::disarm;
use pitstop_domain::{Change, EtcdView, Failure, Kind, LeftoverChange, LeftoverState, cmd};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(7);

/// A stopped run of this cluster, and its temporary changes that are not known to be reverted.
pub struct LeftBehind {
    pub record: Record,
    pub edits: Vec<LeftoverChange>,
}

impl LeftBehind {
    async fn read(backends: &Backends, record: Record) -> Self {
        let mut edits = Vec::new();
        for (recorded, entry) in record.leftovers().into_iter().zip(Box::pin(verify(backends, &record)).await)
        {
            if matches!(recorded.change, Some(Change::Borrow(_))) && entry.may_be_in_effect() {
                edits.push(entry);
            }
        }
        Self { record, edits }
    }
}

/// Lists the stopped runs that have left changes, newest first. `notify` is called before a wait for a lock.
pub async fn list(backends: &Backends, notify: impl Fn(String)) -> Vec<LeftBehind> {
    let mut found = Vec::new();
    for run in Box::pin(unfinished::list(backends, unfinished::Reach::All)).await {
        let mut record = run.record;
        if record.lock.as_ref().is_some_and(|lock| lock.is_stale(now())) {
            Box::pin(remote_runs::watch_holder(backends, &mut record, &notify)).await;
        }
        if record.is_unsettled() && !is_resumed_elsewhere(backends, &record).await {
            found.push(LeftBehind::read(backends, record).await);
        }
    }
    found
}

/// Like [`list`], for the remedies. They have no in-cluster copy, so this usually sends no request.
pub async fn list_remedies(backends: &Backends) -> Vec<LeftBehind> {
    let mut found = Vec::new();
    for record in History::open(&backends.settings.state_dir).unsettled() {
        if record.header.kind == Kind::Resolve
            && change_status::kinship(&backends.cluster, &record).await == Kinship::Same
        {
            found.push(LeftBehind::read(backends, record).await);
        }
    }
    found
}

/// The lock shows a takeover even to a user who cannot read the in-cluster copy.
async fn is_resumed_elsewhere(backends: &Backends, record: &Record) -> bool {
    let Ok(Some(lock)) = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await else {
        return false;
    };
    record.copy.is_none() && remote_runs::is_held(&lock, record) && lock.holder != record.last_header().holder
}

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
