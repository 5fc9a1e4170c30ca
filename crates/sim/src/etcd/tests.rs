//! Tests the members through gRPC over TLS on in-memory streams, with a paused clock.

use std::time::Duration;

use hyper_util::rt::TokioIo;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::{Ensemble, EtcdListener, EtcdSpec, MemberFaults};
use crate::machine::{BOOT_DURATION, MachineSpec, RebootOutcome, SHUTDOWN_DURATION};
use crate::tls::{Authority, ClientAuth, Pair, Subject, server_config};
use crate::wire;
use crate::{Machine, Pace};
use pitstop_etcd_api::alarm_request::AlarmAction;
use pitstop_etcd_api::cluster_client::ClusterClient;
use pitstop_etcd_api::kv_client::KvClient;
use pitstop_etcd_api::maintenance_client::MaintenanceClient;
use pitstop_etcd_api::{
    AlarmRequest, HashKvRequest, MemberListRequest, MemberRemoveRequest, MoveLeaderRequest, RangeRequest,
    SnapshotRequest, StatusRequest, StatusResponse,
};

struct TestCluster {
    machines: Vec<Machine>,
    ensemble: Ensemble,
    ca: Authority,
    client: Pair,
    stop: CancellationToken,
}

impl TestCluster {
    fn new(faults: &[MemberFaults]) -> Self {
        let stop = CancellationToken::new();
        let machine = |n: usize| {
            let spec = MachineSpec {
                name: format!("cp-{n}"),
                address: format!("127.10.0.1{n}"),
                control_plane: true,
                off: false,
                reboot: RebootOutcome::Normal,
                boot: BOOT_DURATION,
            };
            Machine::new(spec, Pace::default(), stop.clone())
        };

        let machines: Vec<Machine> = (1..=faults.len()).map(machine).collect();
        let members: Vec<_> = machines.iter().cloned().zip(faults.iter().cloned()).collect();
        let spec = EtcdSpec { size_kib: 100, used_kib: 60, ..EtcdSpec::default() };
        let ensemble = Ensemble::start(spec, "3.6.5", &members, Pace::default(), &stop);
        let ca = Authority::generate("etcd-ca").unwrap();
        let subject =
            Subject { common_name: "client", organization: None, names: &[], server: false, client: true };
        let client = ca.issue(&subject).unwrap();
        Self { machines, ensemble, ca, client, stop }
    }

    fn healthy() -> Self {
        Self::new(&[MemberFaults::default(), MemberFaults::default(), MemberFaults::default()])
    }

    fn channel(&self, node: &str) -> Channel {
        let names = ["127.0.0.1".to_owned(), node.to_owned()];
        let subject =
            Subject { common_name: node, organization: None, names: &names, server: true, client: true };
        let identity = self.ca.issue(&subject).unwrap();
        let tls = server_config(&identity, &self.ca.pair.cert, ClientAuth::Required, &[b"h2"]).unwrap();
        let listener = EtcdListener::new(&self.ensemble, node, tls, self.stop.clone());
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.ca.pair.cert))
            .identity(Identity::from_pem(&self.client.cert, &self.client.key))
            .domain_name("127.0.0.1");

        Endpoint::from_static("https://etcd.invalid:2379")
            .tls_config(tls)
            .unwrap()
            .connect_with_connector_lazy(tower::service_fn(move |_| {
                let (client, server) = wire::pair();
                let accepted = listener.accept(server);
                async move { accepted.map(|()| TokioIo::new(client)) }
            }))
    }

    async fn status(&self, node: &str) -> Result<StatusResponse, tonic::Status> {
        let mut client = MaintenanceClient::new(self.channel(node));
        client.status(StatusRequest {}).await.map(tonic::Response::into_inner)
    }

    fn id(&self, node: &str) -> u64 {
        self.ensemble.member_id(node).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn members_agree_on_leader_and_log_grows() {
    let cluster = TestCluster::healthy();
    let first = cluster.status("cp-1").await.unwrap();
    let second = cluster.status("cp-2").await.unwrap();
    assert_eq!(first.leader, cluster.id("cp-1"));
    assert_eq!((first.leader, first.raft_term), (second.leader, second.raft_term));
    assert_eq!(first.header.as_ref().unwrap().member_id, cluster.id("cp-1"));
    assert_eq!(first.db_size, 100 * 1024);
    assert_eq!((first.storage_version.as_str(), first.errors.len()), ("3.6.0", 0));

    sleep(Duration::from_secs(10)).await;
    let later = cluster.status("cp-1").await.unwrap();
    assert!(later.raft_index >= first.raft_index + 50);

    let mut client = ClusterClient::new(cluster.channel("cp-3"));
    let list = client.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    assert_eq!(list.members.len(), 3);
    assert_eq!(list.members[1].client_ur_ls, ["https://127.10.0.12:2379"]);
    assert!(list.members.iter().all(|member| member.id > u64::from(u32::MAX)));
}

#[tokio::test(start_paused = true)]
async fn snapshot_ends_with_sha256_digest() {
    let cluster = TestCluster::healthy();
    let mut client = MaintenanceClient::new(cluster.channel("cp-2"));
    let mut stream = client.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    let mut sizes = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        assert_eq!(message.version, "3.6.0");
        sizes.push((message.blob.len(), message.remaining_bytes));
        bytes.extend_from_slice(&message.blob);
    }
    assert_eq!(sizes, [(32_768, 69_632), (32_768, 36_864), (32_768, 4096), (4096, 0), (32, 0)]);
    let (file, trailer) = bytes.split_at(bytes.len() - 32);
    assert_eq!(Sha256::digest(file)[..], *trailer);
}

#[tokio::test(start_paused = true)]
async fn snapshot_faults_corrupt_or_truncate_stream() {
    let corrupt = MemberFaults { corrupt_snapshot: true, ..MemberFaults::default() };
    let truncated = MemberFaults { cut_snapshot_after: Some(40_000), ..MemberFaults::default() };
    let cluster = TestCluster::new(&[corrupt, truncated, MemberFaults::default()]);
    let mut client = MaintenanceClient::new(cluster.channel("cp-1"));
    let mut stream = client.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        bytes.extend_from_slice(&message.blob);
    }
    let (file, trailer) = bytes.split_at(bytes.len() - 32);
    assert_ne!(Sha256::digest(file)[..], *trailer);

    let mut client = MaintenanceClient::new(cluster.channel("cp-2"));
    let mut stream = client.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    let mut received = 0;
    let error = loop {
        match stream.message().await {
            Ok(Some(message)) => received += message.blob.len(),
            Ok(None) => panic!("the stream ended as if it were whole"),
            Err(status) => break status,
        }
    };
    assert_eq!((received, error.code()), (65_536, Code::Unavailable));
}

#[tokio::test(start_paused = true)]
async fn quorum_loss_fails_linearizable_but_not_local_requests() {
    let cluster = TestCluster::healthy();
    cluster.machines[0].power_off();
    cluster.machines[1].power_off();
    sleep(Duration::from_secs(3)).await;
    assert!(!cluster.ensemble.has_quorum());

    let status = cluster.status("cp-3").await.unwrap();
    assert_eq!(status.leader, 0);
    assert_eq!(status.errors, ["etcdserver: no leader"]);

    let before = Instant::now();
    let mut kv = KvClient::new(cluster.channel("cp-3"));
    let range = RangeRequest { key: b"health".to_vec(), ..RangeRequest::default() };
    let error = kv.range(range.clone()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: request timed out"));
    assert!(before.elapsed() >= Duration::from_secs(7));
    kv.range(RangeRequest { serializable: true, ..range }).await.unwrap();

    let mut maintenance = MaintenanceClient::new(cluster.channel("cp-3"));
    let error = maintenance.move_leader(MoveLeaderRequest { target_id: 1 }).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::FailedPrecondition, "etcdserver: not leader"));
    let mut stream = maintenance.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    assert!(stream.message().await.unwrap().is_some());

    cluster.machines[1].power_on();
    sleep(Duration::from_secs(15)).await;
    let status = cluster.status("cp-2").await.unwrap();
    assert!(status.leader != 0 && status.errors.is_empty());
}

#[tokio::test(start_paused = true)]
async fn rebooted_leader_transfers_leadership_and_catches_up() {
    let cluster = TestCluster::healthy();
    let before = cluster.status("cp-2").await.unwrap();
    cluster.machines[0].reboot();
    sleep(Duration::from_millis(10)).await;

    let during = cluster.status("cp-2").await.unwrap();
    assert_eq!((during.leader, during.raft_term), (cluster.id("cp-2"), before.raft_term + 1));
    assert_eq!(cluster.status("cp-1").await.unwrap_err().code(), Code::Unavailable);
    sleep(SHUTDOWN_DURATION + BOOT_DURATION + Duration::from_millis(6500)).await;

    let leader = cluster.status("cp-2").await.unwrap();
    let rebooted = cluster.status("cp-1").await.unwrap();
    assert!(rebooted.raft_applied_index < leader.raft_applied_index, "it starts behind");
    sleep(Duration::from_secs(3)).await;

    let leader = cluster.status("cp-2").await.unwrap();
    let rebooted = cluster.status("cp-1").await.unwrap();
    assert_eq!(rebooted.raft_applied_index, leader.raft_applied_index);
    assert_eq!(rebooted.header.unwrap().member_id, cluster.id("cp-1"));
}

#[tokio::test(start_paused = true)]
async fn elects_new_leader_after_election_timeout() {
    let cluster = TestCluster::healthy();
    cluster.machines[0].power_off();
    sleep(Duration::from_millis(100)).await;
    assert_eq!(cluster.status("cp-2").await.unwrap().leader, cluster.id("cp-1"), "not detected yet");
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.status("cp-2").await.unwrap().leader, cluster.id("cp-2"));
}

#[tokio::test(start_paused = true)]
async fn move_leader_rejects_learner() {
    let learner = MemberFaults { learner: true, ..MemberFaults::default() };
    let cluster = TestCluster::new(&[MemberFaults::default(), MemberFaults::default(), learner]);
    let mut client = MaintenanceClient::new(cluster.channel("cp-1"));
    let error = client.move_leader(MoveLeaderRequest { target_id: cluster.id("cp-3") }).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: bad leader transferee");
    client.move_leader(MoveLeaderRequest { target_id: cluster.id("cp-2") }).await.unwrap();
    assert_eq!(cluster.ensemble.leader().as_deref(), Some("cp-2"));
    let mut learner = ClusterClient::new(cluster.channel("cp-3"));
    let error = learner.member_list(MemberListRequest { linearizable: false }).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: rpc not supported for learner");
}

#[tokio::test(start_paused = true)]
async fn hash_kv_differs_only_on_diverged_member() {
    let diverged = MemberFaults { diverged: true, ..MemberFaults::default() };
    let cluster = TestCluster::new(&[MemberFaults::default(), MemberFaults::default(), diverged]);
    let revision = cluster.status("cp-1").await.unwrap().header.unwrap().revision;
    let mut hashes = Vec::new();
    for node in ["cp-1", "cp-2", "cp-3"] {
        let mut client = MaintenanceClient::new(cluster.channel(node));
        hashes.push(client.hash_kv(HashKvRequest { revision }).await.unwrap().into_inner().hash);
        let error = client.hash_kv(HashKvRequest { revision: revision + 1000 }).await.unwrap_err();
        assert_eq!(error.code(), Code::OutOfRange);
    }
    assert_eq!(hashes[0], hashes[1]);
    assert_ne!(hashes[0], hashes[2]);
}

#[tokio::test(start_paused = true)]
async fn status_reports_alarms_until_disarmed() {
    let full = MemberFaults { nospace: true, lag: 900, ..MemberFaults::default() };
    let cluster = TestCluster::new(&[MemberFaults::default(), full, MemberFaults::default()]);
    let status = cluster.status("cp-2").await.unwrap();
    assert!(status.errors[0].starts_with(&format!("memberID:{} alarm:NOSPACE", cluster.id("cp-2"))));
    assert_eq!(status.raft_index - status.raft_applied_index, 900);
    let mut client = MaintenanceClient::new(cluster.channel("cp-1"));
    let disarm = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id: 0, alarm: 0 };
    assert_eq!(client.alarm(disarm).await.unwrap().into_inner().alarms.len(), 1);
    assert!(cluster.status("cp-2").await.unwrap().errors.is_empty());
}

#[tokio::test(start_paused = true)]
async fn hung_leader_never_responds_and_is_replaced() {
    let cluster = TestCluster::healthy();
    cluster.ensemble.update_faults("cp-1", |faults| faults.hang = true);
    let response = tokio::time::timeout(Duration::from_mins(1), cluster.status("cp-1")).await;
    assert!(response.is_err());
    assert_eq!(cluster.ensemble.leader().as_deref(), Some("cp-2"), "the others keep quorum");
}

#[tokio::test(start_paused = true)]
async fn stopped_member_restarts_only_when_machine_is_on() {
    let cluster = TestCluster::healthy();
    cluster.ensemble.update_faults("cp-3", |faults| faults.stopped = true);
    assert!(!cluster.ensemble.is_up("cp-3"));
    cluster.machines[2].power_off();
    sleep(Duration::from_millis(1)).await;
    cluster.ensemble.update_faults("cp-3", |faults| faults.stopped = false);
    assert!(!cluster.ensemble.is_up("cp-3"), "the machine is off");
    cluster.machines[2].power_on();
    sleep(Duration::from_secs(7)).await;
    assert!(cluster.ensemble.is_up("cp-3"));
}

async fn remove_member(cluster: &TestCluster, via_node: &str, id: u64) -> Result<usize, tonic::Status> {
    let mut client = ClusterClient::new(cluster.channel(via_node));
    let response = client.member_remove(MemberRemoveRequest { id }).await?;
    Ok(response.into_inner().members.len())
}

#[tokio::test(start_paused = true)]
async fn removed_member_stays_out_until_machine_is_replaced() {
    let cluster = TestCluster::healthy();
    let lost = cluster.id("cp-2");
    cluster.machines[1].power_off();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(remove_member(&cluster, "cp-1", lost).await.unwrap(), 2);
    let again = remove_member(&cluster, "cp-3", lost).await.unwrap_err();
    assert_eq!((again.code(), again.message()), (Code::NotFound, "etcdserver: member not found"));
    cluster.machines[1].power_on();
    sleep(Duration::from_mins(1)).await;
    assert!(!cluster.ensemble.is_up("cp-2") && cluster.ensemble.member_id("cp-2").is_none());

    cluster.machines[1].replace();
    let list = async || {
        let mut client = ClusterClient::new(cluster.channel("cp-3"));
        client.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner().members
    };
    sleep(BOOT_DURATION + Duration::from_millis(6500)).await;

    let members = list().await;
    assert!(members[1].is_learner && members[1].name.is_empty(), "{members:?}");
    assert_ne!(members[1].id, lost);
    sleep(Duration::from_millis(1500)).await;

    let leader = cluster.status("cp-1").await.unwrap();
    let new = cluster.status("cp-2").await.unwrap();
    assert!(new.is_learner && new.raft_applied_index < leader.raft_applied_index, "it starts behind");
    sleep(Duration::from_secs(3)).await;

    let leader = cluster.status("cp-1").await.unwrap();
    let new = cluster.status("cp-2").await.unwrap();
    assert!(!new.is_learner && new.raft_applied_index == leader.raft_applied_index);
    assert_eq!(list().await[1].name, "cp-2");
}

#[tokio::test(start_paused = true)]
async fn rejects_member_removal_that_breaks_quorum() {
    let unstarted = MemberFaults { unstarted: true, ..MemberFaults::default() };
    let cluster = TestCluster::new(&[MemberFaults::default(), MemberFaults::default(), unstarted]);
    let error = remove_member(&cluster, "cp-1", cluster.id("cp-2")).await.unwrap_err();
    let text = "etcdserver: re-configuration failed due to not enough started members";
    assert_eq!((error.code(), error.message()), (Code::FailedPrecondition, text));
    assert_eq!(remove_member(&cluster, "cp-1", cluster.id("cp-3")).await.unwrap(), 2);

    let cluster = TestCluster::healthy();
    cluster.machines[2].power_off();
    sleep(Duration::from_secs(1)).await;
    let error = remove_member(&cluster, "cp-1", cluster.id("cp-2")).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: unhealthy cluster");
    cluster.machines[1].power_off();
    sleep(Duration::from_secs(1)).await;
    let error = remove_member(&cluster, "cp-1", cluster.id("cp-3")).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: request timed out");
}

#[tokio::test(start_paused = true)]
async fn elects_new_leader_after_leader_is_removed() {
    let cluster = TestCluster::healthy();
    assert_eq!(remove_member(&cluster, "cp-2", cluster.id("cp-1")).await.unwrap(), 2);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.ensemble.leader().as_deref(), Some("cp-2"));
}
