//! One list of all pods and the watch that keeps it current, which replace every further list and watch.
//!
//! Silence does not show that a watch is current. So before the pods are handed out, the watch is reopened where it left
//! off, which costs one round trip and delivers whatever a dead connection has swallowed. If that fails, the caller lists
//! the pods itself.

use crate::Result;
use crate::kube::client::watch::{Reopener, spawn_reopenable};
use crate::kube::rows::SharedPodWire;
use crate::kube::{Cluster, WatchStream, pods_scope};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use pitstop_domain::{ClusterState, Delta, PodRow, Pods, Shared};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

/// How long to wait for the reopened watch. That is enough to replace a dead connection.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(6);
/// How soon after the headers of a watch its first missed change arrives.
const FIRST_CHANGE: Duration = Duration::from_millis(20);
/// A watch that has delivered a change this recently has missed none.
const LIVELY: Duration = Duration::from_secs(1);
/// How long to wait for the end of the missed changes, which nothing marks, and which a busy cluster never reaches.
const MAX_BACKLOG: Duration = Duration::from_secs(3);
/// A subscriber that falls further behind than this many changes continues with a watch of its own.
const MAX_QUEUED: usize = 4096;

/// While this exists and is enabled, the handles that know it share one list of all pods.
#[derive(Default)]
pub struct PodSharing {
    is_enabled: AtomicBool,
    mirror: Mutex<Option<Arc<PodMirror>>>,
}

impl PodSharing {
    /// Disabling ends the watch, unless someone else still uses it.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
        self.mirror.lock().take_if(|_| !is_enabled);
    }
}

struct State {
    cluster: ClusterState,
    changed_at: Instant,
    /// Whether the watch has failed since its last list.
    is_broken: bool,
    subscribers: Vec<mpsc::Sender<Result<Delta<PodRow>>>>,
}

pub(in crate::kube) struct PodMirror {
    state: Arc<Mutex<State>>,
    reopener: Reopener,
    _task: AbortOnDropHandle<()>,
}

impl PodMirror {
    fn start(cluster: &Cluster, pods: Pods, version: String) -> Self {
        let mut listed = ClusterState::default();
        listed.set_pods(pods);
        let state =
            State { cluster: listed, changed_at: Instant::now(), is_broken: false, subscribers: Vec::new() };
        let state = Arc::new(Mutex::new(state));

        let scope = pods_scope().with_short_timeouts();
        let (changes, reopener) = spawn_reopenable::<SharedPodWire>(&cluster.inner, scope, version);
        let task = AbortOnDropHandle::new(tokio::spawn(follow(changes, state.clone())));
        Self { state, reopener, _task: task }
    }

    /// Returns whether the pods are as current as a list that was requested now.
    async fn catch_up(&self) -> bool {
        let (started, known) = (Instant::now(), self.changed_at());
        if self.is_broken() || !self.reopen().await {
            return false;
        }

        // A new connection pauses for a round trip between its first bursts.
        let pause = started.elapsed().max(FIRST_CHANGE);
        sleep(FIRST_CHANGE).await;
        if started.saturating_duration_since(known) > LIVELY && self.changed_at() > known {
            let deadline = Instant::now() + MAX_BACKLOG;
            while self.changed_at().elapsed() < pause && Instant::now() < deadline {
                sleep(FIRST_CHANGE).await;
            }
        }

        // After `410 Gone`, the watcher lists the pods and then opens the next watch.
        if !self.reopener.is_continued() {
            if !self.reopen().await {
                return false;
            }
            sleep(FIRST_CHANGE).await;
        }
        !self.is_broken()
    }

    async fn reopen(&self) -> bool {
        timeout(REOPEN_TIMEOUT, self.reopener.reopen()).await.unwrap_or(false)
    }

    fn is_broken(&self) -> bool {
        self.state.lock().is_broken
    }

    fn changed_at(&self) -> Instant {
        self.state.lock().changed_at
    }

    fn subscribe(self: Arc<Self>) -> WatchStream<PodRow> {
        let (tx, rx) = mpsc::channel(MAX_QUEUED);
        let mut state = self.state.lock();
        drop(tx.try_send(Ok(Delta::Reset(state.cluster.pods().all().cloned().collect()))));
        state.subscribers.push(tx);
        drop(state);

        // The stream owns the mirror, so that the watch lasts.
        ReceiverStream::new(rx).scan(self, |_, change| std::future::ready(Some(change))).boxed()
    }
}

async fn follow(mut changes: WatchStream<Shared<PodRow>>, state: Arc<Mutex<State>>) {
    while let Some(change) = changes.next().await {
        let mut state = state.lock();
        state
            .subscribers
            .retain(|tx| tx.try_send(change.as_ref().map(unshare).map_err(Clone::clone)).is_ok());
        state.is_broken = change.is_err();
        match change {
            Ok(delta) => {
                state.changed_at = Instant::now();
                state.cluster.apply_pod_deltas(vec![delta]);
            }
            // Without the permission to watch, only a subscriber is worth the polling.
            Err(error) if error.is_polling && state.subscribers.is_empty() => return,
            Err(_) => {}
        }
    }
}

fn unshare(delta: &Delta<Shared<PodRow>>) -> Delta<PodRow> {
    match delta {
        Delta::Reset(rows) => Delta::Reset(rows.iter().map(|row| PodRow::clone(row)).collect()),
        Delta::Upsert(row) => Delta::Upsert(PodRow::clone(row)),
        Delta::Remove(row) => Delta::Remove(PodRow::clone(row)),
    }
}

impl Cluster {
    /// Lets the result decide whether this handle and its later clones share one list of all pods. It begins disabled.
    pub fn share_pods(&mut self) -> Arc<PodSharing> {
        let sharing = Arc::default();
        self.pod_sharing = Arc::downgrade(&sharing);
        sharing
    }

    fn enabled_sharing(&self) -> Option<Arc<PodSharing>> {
        self.pod_sharing.upgrade().filter(|sharing| sharing.is_enabled.load(Ordering::Relaxed))
    }

    /// Returns the current pods from the mirror, or `None` if the caller must list them itself.
    pub(super) async fn list_mirrored_pods(&self) -> Result<Option<Pods>> {
        let mirror = self.current_mirror().await?;
        Ok(mirror.map(|mirror| mirror.state.lock().cluster.pods().clone()))
    }

    /// Watches all pods through the mirror or, if there is none to use, through the watch that `open` starts.
    pub(in crate::kube) fn watch_mirrored_pods(
        &self,
        open: fn(&Self) -> WatchStream<PodRow>,
    ) -> WatchStream<PodRow> {
        if self.enabled_sharing().is_none() {
            return open(self);
        }

        // Like any watch, it starts before it is polled.
        let cluster = self.clone();
        let opening = tokio::spawn(async move {
            match cluster.current_mirror().await {
                Ok(Some(mirror)) => {
                    let own_watch = async move { open(&cluster) };
                    mirror.subscribe().chain(own_watch.flatten_stream()).boxed()
                }
                Ok(None) => open(&cluster),
                Err(error) => futures::stream::iter([Err(error)]).chain(open(&cluster)).boxed(),
            }
        });
        let cluster = self.clone();
        AbortOnDropHandle::new(opening)
            .map(move |it| it.unwrap_or_else(|_| open(&cluster)))
            .flatten_stream()
            .boxed()
    }

    /// Returns the mirror once it is current. The first call lists the pods, and concurrent ones wait for that.
    async fn current_mirror(&self) -> Result<Option<Arc<PodMirror>>> {
        let Some(sharing) = self.enabled_sharing() else { return Ok(None) };
        let mut known = self.inner.cache.mirror.lock().await;
        let existing = known.upgrade();
        let is_new = existing.is_none();
        let mirror = if let Some(mirror) = existing {
            mirror
        } else {
            let (pods, version) = self.download_all_pods().boxed().await?;
            Arc::new(PodMirror::start(self, pods, version))
        };
        *known = Arc::downgrade(&mirror);
        drop(known);

        *sharing.mirror.lock() = sharing.is_enabled.load(Ordering::Relaxed).then(|| mirror.clone());
        Ok((is_new || mirror.catch_up().await).then_some(mirror))
    }
}
