//! Implements a member's gRPC services, with etcd's error codes and messages.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::Ensemble;
use super::database::Database;
use super::state::{MemberState, State, derive_id};
use pitstop_etcd_api::alarm_request::AlarmAction;
use pitstop_etcd_api::cluster_server::Cluster;
use pitstop_etcd_api::kv_server::Kv;
use pitstop_etcd_api::lease_server::Lease;
use pitstop_etcd_api::maintenance_server::Maintenance;
use pitstop_etcd_api::{self as pb, AlarmMember, AlarmType, DowngradeInfo, Member, ResponseHeader};

/// How long a leadership transfer takes, at speed 1.
const MOVE_LEADER_DURATION: Duration = Duration::from_millis(110);
/// How long defragmentation takes, at speed 1.
const DEFRAGMENT_DURATION: Duration = Duration::from_secs(1);

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE_REVISION: &str = "etcdserver: mvcc: required revision is a future revision";

type Reply<T> = Result<Response<T>, Status>;

/// The KV, Cluster and Maintenance services of one member.
#[derive(Clone)]
pub struct MemberService {
    ensemble: Ensemble,
    index: usize,
}

impl MemberService {
    /// Creates the services for the member at `index`.
    pub fn new(ensemble: Ensemble, index: usize) -> Self {
        Self { ensemble, index }
    }

    /// Returns the member's state, or an error if it is stopped. Never completes if the member is hung.
    async fn require_running(&self) -> Result<MemberState, Status> {
        match self.ensemble.member(self.index) {
            Some(member) if member.faults.hang => std::future::pending().await,
            Some(member) if member.up => Ok(member),
            _ => Err(Status::unavailable("etcdserver: server stopped")),
        }
    }

    /// Returns the member's state like `require_running`, but also fails if the member is a learner.
    async fn require_voter(&self) -> Result<MemberState, Status> {
        let member = self.require_running().await?;
        if member.faults.learner {
            return Err(Status::unavailable("etcdserver: rpc not supported for learner"));
        }
        Ok(member)
    }

    /// Fails like `require_voter`, and otherwise waits for a leader with quorum.
    async fn require_consensus(&self) -> Result<(), Status> {
        self.require_voter().await?;
        self.ensemble.require_consensus().await
    }

    fn header(&self, state: &State) -> ResponseHeader {
        ResponseHeader {
            cluster_id: state.cluster_id,
            member_id: state.members[self.index].id,
            revision: state.revision(self.index, Instant::now()),
            raft_term: state.term,
        }
    }

    fn storage_version(&self) -> String {
        // Since 3.6, etcd reports its storage version as `MAJOR.MINOR.0`.
        let mut parts =
            self.ensemble.version().split('.').map(|part| part.parse::<u32>().unwrap_or_default());
        let major = parts.next().unwrap_or_default();
        let minor = parts.next().unwrap_or_default();
        if (major, minor) >= (3, 6) { format!("{major}.{minor}.0") } else { String::new() }
    }

    fn build_status(&self, state: &State) -> pb::StatusResponse {
        let now = Instant::now();
        let member = &state.members[self.index];
        let spec = self.ensemble.spec();

        let mut errors = Vec::new();
        if state.leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        for (id, alarm) in &state.alarms {
            let name = AlarmType::try_from(*alarm).map_or("NONE", |alarm| alarm.as_str_name());
            errors.push(format!("memberID:{id} alarm:{name} "));
        }

        let is_at_least_3_6 = !self.storage_version().is_empty();
        pb::StatusResponse {
            header: Some(self.header(state)),
            version: self.ensemble.version().to_owned(),
            db_size: i64::try_from(member.db_size).unwrap_or(i64::MAX),
            leader: state.leader.map_or(0, |index| state.members[index].id),
            raft_index: state.member_committed(self.index, now),
            raft_term: state.term,
            raft_applied_index: state.applied(self.index, now),
            errors,
            db_size_in_use: i64::try_from(state.in_use(self.index)).unwrap_or(i64::MAX),
            is_learner: member.faults.learner,
            storage_version: self.storage_version(),
            db_size_quota: if is_at_least_3_6 { (spec.quota_kib * 1024).cast_signed() } else { 0 },
            downgrade_info: is_at_least_3_6.then(|| DowngradeInfo {
                enabled: spec.downgrade_to.is_some(),
                target_version: spec.downgrade_to.clone().unwrap_or_default(),
            }),
        }
    }
}

fn list_members(state: &State) -> Vec<Member> {
    state.current_members().map(to_proto_member).collect()
}

fn to_proto_member(member: &MemberState) -> Member {
    let address = &member.address;
    let has_started = !member.faults.unstarted;
    Member {
        id: member.id,
        name: if has_started { member.node.clone() } else { String::new() },
        peer_ur_ls: vec![format!("https://{address}:2380")],
        client_ur_ls: if has_started { vec![format!("https://{address}:2379")] } else { Vec::new() },
        is_learner: member.faults.learner,
    }
}

#[tonic::async_trait]
impl Kv for MemberService {
    /// A single key is never found. A range returns filler keys that add up to the live data.
    async fn range(&self, request: Request<pb::RangeRequest>) -> Reply<pb::RangeResponse> {
        let request = request.into_inner();
        if request.key.is_empty() {
            return Err(Status::invalid_argument("etcdserver: key is not provided"));
        }

        if request.serializable {
            self.require_running().await?;
        } else {
            self.require_consensus().await?;
        }

        let state = self.ensemble.lock();
        let page = if request.range_end.is_empty() {
            pb::RangeResponse::default()
        } else {
            state.space.page(&request)
        };
        Ok(Response::new(pb::RangeResponse { header: Some(self.header(&state)), ..page }))
    }

    async fn compact(&self, request: Request<pb::CompactionRequest>) -> Reply<pb::CompactionResponse> {
        self.require_consensus().await?;
        let revision = request.into_inner().revision;
        self.ensemble.update(|state| {
            if revision <= state.compacted() {
                return Err(Status::out_of_range(COMPACTED));
            }
            if revision > state.revision(self.index, Instant::now()) {
                return Err(Status::out_of_range(FUTURE_REVISION));
            }
            state.compact(revision);
            Ok(Response::new(pb::CompactionResponse { header: Some(self.header(state)) }))
        })
    }
}

#[tonic::async_trait]
impl Lease for MemberService {
    async fn lease_grant(&self, _: Request<pb::LeaseGrantRequest>) -> Reply<pb::LeaseGrantResponse> {
        self.require_consensus().await?;
        self.ensemble.update(|state| {
            if !state.is_writable() {
                return Err(Status::resource_exhausted("etcdserver: mvcc: database space exceeded"));
            }
            state.append();
            Ok(Response::new(pb::LeaseGrantResponse { header: Some(self.header(state)) }))
        })
    }
}

#[tonic::async_trait]
impl Cluster for MemberService {
    async fn member_list(&self, request: Request<pb::MemberListRequest>) -> Reply<pb::MemberListResponse> {
        self.require_voter().await?;
        if request.into_inner().linearizable {
            self.ensemble.require_consensus().await?;
        }
        let state = self.ensemble.lock();
        let header = Some(self.header(&state));
        Ok(Response::new(pb::MemberListResponse { header, members: list_members(&state) }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Reply<pb::MemberRemoveResponse> {
        self.require_voter().await?;
        self.ensemble.remove(request.into_inner().id).await?;
        let state = self.ensemble.lock();
        let header = Some(self.header(&state));
        Ok(Response::new(pb::MemberRemoveResponse { header, members: list_members(&state) }))
    }
}

#[tonic::async_trait]
impl Maintenance for MemberService {
    type SnapshotStream = futures::stream::Iter<SnapshotStream>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Reply<pb::AlarmResponse> {
        self.require_consensus().await?;
        let request = request.into_inner();
        Ok(Response::new(self.ensemble.update(|state| {
            state.append();
            let is_selected = |(id, alarm): &(u64, i32)| {
                (request.member_id == 0 || request.member_id == *id)
                    && (request.alarm == i32::from(AlarmType::None) || request.alarm == *alarm)
            };
            let mut matched: Vec<(u64, i32)> = state.alarms.iter().copied().filter(is_selected).collect();
            match request.action() {
                AlarmAction::Get => {}
                AlarmAction::Deactivate => {
                    state.alarms.retain(|alarm| !is_selected(alarm));
                    for member in &mut state.members {
                        member.faults.nospace &=
                            state.alarms.contains(&(member.id, AlarmType::Nospace.into()));
                    }
                }
                AlarmAction::Activate if request.alarm != i32::from(AlarmType::None) => {
                    matched = vec![(request.member_id, request.alarm)];
                    state.alarms.extend(matched.iter().copied());
                }
                AlarmAction::Activate => matched.clear(),
            }

            let alarms = matched.into_iter().map(|(member_id, alarm)| AlarmMember { member_id, alarm });
            pb::AlarmResponse { header: Some(self.header(state)), alarms: alarms.collect() }
        })))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Reply<pb::StatusResponse> {
        self.require_running().await?;
        let state = self.ensemble.lock();
        Ok(Response::new(self.build_status(&state)))
    }

    async fn defragment(&self, _: Request<pb::DefragmentRequest>) -> Reply<pb::DefragmentResponse> {
        self.require_voter().await?;
        if let Some(machine) = self.ensemble.machine(self.index) {
            machine.report(crate::machine::Disruption::Defragment);
        }
        tokio::time::sleep(self.ensemble.pace().scale(DEFRAGMENT_DURATION)).await;
        self.ensemble.update(|state| state.defragment(self.index))?;
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Reply<pb::HashKvResponse> {
        self.require_voter().await?;
        let state = self.ensemble.lock();
        let newest = state.revision(self.index, Instant::now());
        let revision = match request.into_inner().revision {
            0 => newest,
            requested => requested,
        };
        if revision < state.compacted() {
            return Err(Status::out_of_range(COMPACTED));
        }
        if revision > newest {
            return Err(Status::out_of_range(FUTURE_REVISION));
        }

        Ok(Response::new(pb::HashKvResponse {
            header: Some(self.header(&state)),
            hash: state.hash(self.index, revision),
            compact_revision: state.compacted(),
            hash_revision: if self.storage_version().is_empty() { 0 } else { revision },
        }))
    }

    async fn snapshot(&self, _: Request<pb::SnapshotRequest>) -> Reply<Self::SnapshotStream> {
        let member = self.require_running().await?;
        let (seed, revision, mut members) = {
            let state = self.ensemble.lock();
            let members =
                state.current_members().map(|peer| (peer.id, peer.node.clone(), peer.faults.learner));
            (state.cluster_id, state.revision(self.index, Instant::now()), members.collect::<Vec<_>>())
        };
        let zombie = |name: &String| (derive_id(&format!("member/{seed}/{name}")), name.clone(), false);
        members.extend(self.ensemble.spec().zombies.iter().map(zombie));

        let stream = SnapshotStream {
            database: Database::new(seed, revision.unsigned_abs(), member.db_size, &members),
            version: self.storage_version(),
            fail_after: member.faults.cut_snapshot_after,
            corrupt_at: member.faults.corrupt_snapshot.then_some(member.db_size / 2),
            sent: 0,
            ended: false,
        };
        Ok(Response::new(futures::stream::iter(stream)))
    }

    async fn move_leader(&self, request: Request<pb::MoveLeaderRequest>) -> Reply<pb::MoveLeaderResponse> {
        self.require_voter().await?;
        let target = request.into_inner().target_id;
        let target = {
            let state = self.ensemble.lock();
            if state.leader != Some(self.index) {
                return Err(Status::failed_precondition("etcdserver: not leader"));
            }
            let target = state.members.iter().position(|member| member.id == target && member.is_voter());
            target.ok_or_else(|| Status::failed_precondition("etcdserver: bad leader transferee"))?
        };
        tokio::time::sleep(self.ensemble.pace().scale(MOVE_LEADER_DURATION)).await;

        let moved = self.ensemble.update(|state| {
            let can_transfer =
                state.is_serving() && state.leader == Some(self.index) && state.can_lead(target);
            if can_transfer && target != self.index {
                state.elect(target);
            }
            can_transfer
        });

        if !moved {
            self.ensemble.require_consensus().await?;
            return Err(Status::unavailable("etcdserver: request timed out, leader transfer took too long"));
        }
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }
}

/// The messages of one snapshot: the database file in blobs, followed by its digest.
pub struct SnapshotStream {
    database: Database,
    version: String,
    /// The number of bytes after which the stream fails.
    fail_after: Option<u64>,
    /// The offset of the byte to corrupt.
    corrupt_at: Option<u64>,
    sent: u64,
    ended: bool,
}

impl Iterator for SnapshotStream {
    type Item = Result<pb::SnapshotResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        if self.fail_after.is_some_and(|limit| self.sent >= limit) {
            self.ended = true;
            return Some(Err(Status::unavailable("error reading from server: EOF")));
        }

        let blob = if let Some(blob) = self.database.next_blob() {
            self.maybe_corrupt(blob)
        } else {
            self.ended = true;
            self.database.digest()
        };

        let remaining_bytes = self.database.remaining();
        let version = self.version.clone();
        Some(Ok(pb::SnapshotResponse { header: None, remaining_bytes, blob, version }))
    }
}

impl SnapshotStream {
    /// Counts `blob` as sent, and flips one bit if it contains the byte to corrupt.
    fn maybe_corrupt(&mut self, blob: Bytes) -> Bytes {
        let start = self.sent;
        self.sent += blob.len() as u64;
        let flip = self.corrupt_at.filter(|offset| (start..self.sent).contains(offset));
        let Some(offset) = flip.and_then(|offset| usize::try_from(offset - start).ok()) else { return blob };
        let mut corrupted = BytesMut::from(&blob[..]);
        corrupted[offset] ^= 0x01;
        corrupted.freeze()
    }
}
