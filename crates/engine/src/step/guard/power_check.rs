//! The final check before a machine's power is cut.

use super::consent::clear_memory;
use crate::context::Limit;
use crate::context::StepContext;
use crate::setup::backoff::backoff_delay;
use futures::FutureExt as _;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{
    ClusterState, Failure, FailureKind, GuardInput, NodeName, NodeRow, PermitPurpose, PodRow, Request, Stamp,
};
use std::time::Duration;
use tokio::time::timeout;

const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_RETRIES: u32 = 2;
/// How long the check waits for evidence that the other control-plane nodes are up.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The oldest heartbeat that counts as such evidence. A kubelet sends one every 10s.
const MAX_HEARTBEAT_AGE: Duration = Duration::from_secs(20);

/// Applies the rules under which the run was confirmed to the cluster as it is now.
///
/// Those rules deny only what is known to be unsafe, so this also waits until enough is known.
pub(in crate::step) async fn ensure_expendable(ctx: &StepContext) -> Result<(), Failure> {
    let node = ctx.node()?;
    let mut wait = ctx.wait(Limit::Within(EVIDENCE_TIMEOUT));
    loop {
        let reading = Reading::fetch(ctx).await;
        reading.apply_rules(ctx, node)?;
        let doubt_about_pods = reading.judge_pods(ctx, node).boxed().await?;

        let doubt = match &reading.nodes {
            NodeList::Read { clock: Some(clock) } => reading.doubt_about_peers(node, *clock),
            NodeList::Read { clock: None } => {
                let peers: Vec<&str> = reading.unproven_peers(node).map(|row| row.name.as_str()).collect();
                if !peers.is_empty() {
                    let peers = peers.join(", ");
                    ctx.warn(format!(
                        "could not read the node Leases, so the heartbeats of {peers} were not checked"
                    ))
                    .await;
                }
                None
            }
            // The API server worked when the lock was acquired, so the cluster has changed since the
            // confirmation.
            NodeList::Unanswered if ctx.shared.renewer().is_some() && !reading.is_etcd_healthy() => {
                Some("the nodes cannot be read".to_owned())
            }
            // A run without the lock does not depend on the API server, which may be down with the node.
            NodeList::Unanswered | NodeList::Refused => {
                ctx.warn("could not read the nodes, so the other control-plane nodes were not checked again")
                    .await;
                None
            }
        };

        let Some(doubt) = doubt.or(doubt_about_pods) else { return Ok(()) };
        if wait.is_over() {
            let hint = if matches!(reading.nodes, NodeList::Unanswered) {
                "retry once the API server responds; if it stays down, find the hung machine and use its BMC directly"
            } else if matches!(reading.pods, Some(Err(_))) {
                "retry once the API server responds, or add --delete-emptydir-data"
            } else {
                "recover that node first"
            };
            let message = format!("cutting the power of {node} is denied: {doubt}");
            return Err(Failure::new(FailureKind::Denied, message).with_hint(hint));
        }

        wait.pause(format!("waiting to cut the power: {doubt}")).await?;
    }
}

/// The result of listing the nodes.
#[derive(Debug, Clone, Copy)]
enum NodeList {
    /// `clock` is the time to compare heartbeats with. It is `None` if the user's role may not read them.
    Read {
        clock: Option<Stamp>,
    },
    Unanswered,
    /// The user's role may not list nodes.
    Refused,
}

/// What can be read of the nodes and of etcd, which is queried directly.
struct Reading {
    cluster: ClusterState,
    nodes: NodeList,
    /// The pods on the node, or why they are unknown. `None` if not even the nodes could be read.
    pods: Option<Result<Vec<PodRow>, FailureKind>>,
}

impl Reading {
    async fn fetch(ctx: &StepContext) -> Self {
        let backends = ctx.backends();
        let mut reading = Self { cluster: ClusterState::default(), nodes: NodeList::Unanswered, pods: None };
        match timeout(READ_TIMEOUT, list_nodes(ctx)).await {
            Ok(Ok((rows, clock))) => {
                crate::setup::locate::locate_etcd(backends, &rows).await;
                let pods = Some(list_pods(ctx).await);
                reading =
                    Self { cluster: ClusterState::from_nodes(rows), nodes: NodeList::Read { clock }, pods };
            }
            Ok(Err(error)) if error.kind == FailureKind::Forbidden => reading.nodes = NodeList::Refused,
            Ok(Err(_)) | Err(_) => {}
        }

        if let Some(etcd) = &backends.etcd {
            reading.cluster.etcd_hosts = etcd.hosts();
            reading.cluster.etcd = timeout(READ_TIMEOUT, etcd.fetch_status()).await.ok().and_then(Result::ok);
        }
        reading
    }

    fn apply_rules(&self, ctx: &StepContext, node: &NodeName) -> Result<(), Failure> {
        // Without its row, a member that is down would look like one that quorum needs.
        if self.cluster.nodes.get(node).is_none() && !self.has_healthy_member(node) {
            return Ok(());
        }
        let request = Request::new(ctx.shared.plan.kind, vec![node.clone()]);
        (request.kind.rules().denies)(&request, GuardInput::from_cluster(&self.cluster), PermitPurpose::Begin)
    }

    /// Fails if a pod would lose data in memory without consent. Returns a doubt if the pods of a working node cannot
    /// be read for now.
    async fn judge_pods(&self, ctx: &StepContext, node: &NodeName) -> Result<Option<String>, Failure> {
        let kind = match &self.pods {
            None => return Ok(None),
            Some(Ok(pods)) => return clear_memory(ctx, pods).await.map(|()| None),
            Some(Err(kind)) => kind,
        };

        let is_ready = self.cluster.nodes.get(node).is_some_and(NodeRow::is_ready);
        if is_ready && kind.is_transient() && !ctx.shared.plan.drain.delete_emptydir_data {
            return Ok(Some("its pods cannot be read, and may have data in memory".to_owned()));
        }
        ctx.warn(format!("could not read the pods of {node}, so data in memory was not checked")).await;
        Ok(None)
    }

    fn has_healthy_member(&self, node: &NodeName) -> bool {
        let member = self.cluster.etcd.as_ref().and_then(|etcd| etcd.member_on(node));
        member.is_some_and(|member| member.health.is_healthy())
    }

    /// Returns whether etcd is known to have a quorum, in which case the rules have judged it.
    fn is_etcd_healthy(&self) -> bool {
        self.cluster.etcd.as_ref().and_then(|etcd| etcd.quorum()?.margin()).is_some()
    }

    /// Returns the other control-plane nodes that have no healthy etcd member, if they matter for `node`.
    fn unproven_peers(&self, node: &NodeName) -> impl Iterator<Item = &NodeRow> {
        let cluster = &self.cluster;
        let is_working =
            cluster.nodes.get(node).is_some_and(NodeRow::is_ready) || self.has_healthy_member(node);
        let matters = is_working && cluster.hosts_control_plane_or_etcd(node);
        cluster
            .control_planes()
            .filter(move |row| matters && row.name != *node && !self.has_healthy_member(&row.name))
    }

    /// Describes a control-plane node that may be down although it is Ready.
    ///
    /// A dead node stays Ready for up to 50s, and for longer if the controller manager was down with it.
    fn doubt_about_peers(&self, node: &NodeName, clock: Stamp) -> Option<String> {
        self.unproven_peers(node).find_map(|row| match row.heartbeat.map(|at| clock.since(at)) {
            Some(age) if age <= MAX_HEARTBEAT_AGE => None,
            Some(age) => Some(format!("the last heartbeat of {} is {} old", row.name, format_duration(age))),
            None => Some(format!("{} has no heartbeat", row.name)),
        })
    }
}

/// Returns the nodes, and the API server's time unless their Leases are forbidden.
async fn list_nodes(ctx: &StepContext) -> Result<(Vec<NodeRow>, Option<Stamp>), Error> {
    let mut tries = 0;
    loop {
        let error = match ctx.cluster().list_nodes_with_leases().await {
            Ok((rows, Ok(()))) => {
                return Ok((rows, Some(ctx.cluster().server_time().await.unwrap_or_else(|_| now()))));
            }
            Ok((rows, Err(error))) if !error.kind.is_transient() => return Ok((rows, None)),
            Ok((_, Err(error))) | Err(error) => error,
        };
        if !error.kind.is_transient() || tries == READ_RETRIES {
            return Err(error);
        }
        tokio::time::sleep(backoff_delay(tries)).await;
        tries += 1;
    }
}

async fn list_pods(ctx: &StepContext) -> Result<Vec<PodRow>, FailureKind> {
    let node = ctx.node().map_err(|failure| failure.kind)?;
    match timeout(READ_TIMEOUT, ctx.cluster().list_pods_on_node(node)).await {
        Ok(pods) => pods.map_err(|error| error.kind),
        Err(_) => Err(FailureKind::Timeout),
    }
}
