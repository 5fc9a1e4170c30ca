//! The network of one process. It carries the API requests, SSH and etcd, injects faults, and records the
//! writes.

use crate::case::{Effect, Target, Trigger, Written};
use crate::harness::process::Process;
use axum::response::Response;
use http::{Method, Request};
use kube::client::Body;
use parking_lot::Mutex;
use pitstop::backend::dial::{Dialer, Stream};
use pitstop::backend::kube::Cluster;
use pitstop::sim::api::Endpoint;
use pitstop_testkit::facts::{expect_intent, is_lock, write_of};
use pitstop_testkit::history::Fact;
use serde_json::json;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Notify;
use tokio::time::sleep;
use tower::ServiceExt as _;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Link {
    #[default]
    Open,
    Held,
    /// Nothing passes ever again.
    Cut,
}

struct Rule {
    target: Target,
    effect: Effect,
    times: u32,
}

#[derive(Default)]
pub struct Network {
    link: Mutex<Link>,
    switched: Notify,
    rules: Mutex<Vec<Rule>>,
    writes: AtomicUsize,
}

impl Network {
    pub fn switch(&self, to: Link) {
        let mut link = self.link.lock();
        if *link != Link::Cut {
            *link = to;
        }
        self.switched.notify_waiters();
    }

    pub fn add_rule(&self, target: Target, effect: Effect, times: u32) {
        self.rules.lock().push(Rule { target, effect, times });
    }

    pub fn clear_rules(&self) {
        self.rules.lock().clear();
    }

    async fn pass(&self) -> io::Result<()> {
        loop {
            let switched = self.switched.notified();
            let link = *self.link.lock();
            match link {
                Link::Open => return Ok(()),
                Link::Cut => return Err(ErrorKind::ConnectionRefused.into()),
                Link::Held => switched.await,
            }
        }
    }

    fn take_effect(&self, path: &str, is_write: bool) -> Option<Effect> {
        let matches = |target| match target {
            Target::Reads => !is_write,
            Target::Writes => is_write,
            Target::NodeReads => !is_write && path.starts_with("/api/v1/nodes/"),
            Target::NodeWrites => is_write && path.starts_with("/api/v1/nodes/"),
            Target::JournalReads => !is_write && path.ends_with("/configmaps/pitstop"),
            Target::JournalWrites => is_write && path.contains("/configmaps"),
            Target::Lock => is_lock(path),
        };
        let mut rules = self.rules.lock();
        let rule = rules.iter_mut().find(|rule| rule.times > 0 && matches(rule.target))?;
        rule.times -= 1;
        Some(rule.effect)
    }
}

pub fn cluster(process: &Arc<Process>) -> Cluster {
    let process = process.clone();
    let connect = move || {
        let (process, endpoint) = (process.clone(), process.world.sim.endpoint());
        let send = move |request| send(process.clone(), endpoint.clone(), request);
        kube::Client::new(tower::service_fn(send), "default")
    };
    Cluster::from_client_factory(connect, "sim")
}

async fn send(process: Arc<Process>, endpoint: Endpoint, request: Request<Body>) -> io::Result<Response> {
    let network = &process.network;
    let path = request.uri().path().to_owned();
    let (parts, body) = request.into_parts();
    let body = body.collect_bytes().await.map_err(io::Error::other)?;
    let write = write_of(&parts, &body);

    if write.is_some() {
        process.reach(Trigger::Write(network.writes.fetch_add(1, Ordering::Relaxed) + 1));
        if let Some(object) = written_object(&path) {
            process.reach_write_to(object);
        }
    }

    let sent = process.world.history.elapsed();
    // This watch only brings a renewal forward, and must not use up the faults that are meant for other
    // requests.
    let is_lock_watch = parts.method == Method::GET
        && path.ends_with("/kube-system/leases")
        && parts.uri.query().is_some_and(|query| query.contains("pitstop"));
    let effect = if is_lock_watch { None } else { network.take_effect(&path, write.is_some()) };
    sleep(Duration::from_millis(if effect == Some(Effect::Slow) { 8000 } else { 1 })).await;
    network.pass().await?;

    if write.is_some()
        && effect.is_some()
        && let Some(object) = written_object(&path)
    {
        process.world.reached.lock().insert(format!("faulty write {object:?}"));
    }

    let world = process.world.clone();
    let number = process.number;
    let deliver = async move {
        let response = endpoint.oneshot(Request::from_parts(parts, Body::from(body))).await?;
        if let Some(write) = write.filter(|_| response.status().is_success()) {
            expect_intent(&world.history, world.dir.path(), &write, &path);
            world.history.add(Fact::Wrote { process: number, sent, write });
        }
        Ok::<_, io::Error>(response)
    };

    let response = match effect {
        None | Some(Effect::Slow) => deliver.await?,
        Some(Effect::Error) => status(500, "InternalError"),
        Some(Effect::Forbidden) => status(403, "Forbidden"),
        Some(Effect::Throttled) => status(429, "TooManyRequests"),
        Some(Effect::LostResponse) => return deliver.await.and(Err(ErrorKind::ConnectionReset.into())),
        Some(Effect::Late) => {
            tokio::spawn(async move {
                sleep(Duration::from_secs(20)).await;
                deliver.await
            });
            return Err(ErrorKind::ConnectionReset.into());
        }
    };

    sleep(Duration::from_millis(2)).await;
    network.pass().await?;
    Ok(response)
}

fn written_object(path: &str) -> Option<Written> {
    let parts = [
        ("/status", Written::NodeStatus),
        ("/nodes", Written::Node),
        ("/pods", Written::Pod),
        ("/poddisruptionbudgets", Written::Budget),
        ("/deployments", Written::Workload),
        ("/horizontalpodautoscalers", Written::Workload),
        ("/leases", Written::Lock),
        ("/configmaps", Written::Journal),
    ];
    parts.into_iter().find(|(part, _)| path.contains(part)).map(|(_, object)| object)
}

fn status(code: u16, reason: &str) -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "code": code, "message": reason,
    });
    Response::builder().status(code).body(status.to_string().into()).expect("a response")
}

pub fn dialer(process: &Arc<Process>) -> Dialer {
    let process = process.clone();
    Dialer::new(move |address| {
        let process = process.clone();
        Box::pin(async move {
            process.network.pass().await?;
            let (from_host, to_host) = tokio::io::split(process.world.sim.dial(&address).await?);
            let (client, near_end) = tokio::io::duplex(1 << 16);
            let (from_client, to_client) = tokio::io::split(near_end);
            tokio::spawn(async move {
                let up = Box::pin(relay(&process.network, from_client, to_host));
                let down = Box::pin(relay(&process.network, from_host, to_client));
                futures::future::select(up, down).await;
            });
            Ok(Box::new(client) as Stream)
        })
    })
}

async fn relay(
    network: &Network,
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let count = from.read(&mut buffer).await?;
        network.pass().await?;
        if count == 0 {
            return Ok(());
        }
        to.write_all(&buffer[..count]).await?;
    }
}
