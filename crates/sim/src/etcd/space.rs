//! Database sizes, the quota and disk space of the simulated etcd.

use tonic::Status;

use super::state::State;
use super::{Ensemble, EtcdSpec};
use pitstop_etcd_api::{AlarmType, KeyValue, RangeRequest, RangeResponse};

const PAGE: u64 = 4096;
/// Size of the value of each filler key.
const VALUE: usize = 16 * 1024;
const TEMP_FILE: &str = "/var/lib/etcd/member/snap/db.tmp.1873412905";

/// Sizes in bytes that all members share.
#[derive(Debug)]
pub(super) struct Space {
    live: u64,
    pub(super) history: u64,
    quota: u64,
}

impl Space {
    pub(super) fn new(spec: &EtcdSpec) -> Self {
        Self { live: spec.used_kib * 1024, history: spec.history_kib * 1024, quota: spec.quota_kib * 1024 }
    }

    /// Returns one page of filler keys, starting at the requested key.
    pub(super) fn page(&self, request: &RangeRequest) -> RangeResponse {
        let keys = (0..self.live / VALUE as u64).map(|n| format!("/registry/filler/{n:08}").into_bytes());
        let mut keys = keys.filter(|key| *key >= request.key);
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let entry = |key| KeyValue { key, value: vec![0; VALUE], ..KeyValue::default() };
        let kvs = keys.by_ref().take(limit).map(entry).collect();
        RangeResponse { kvs, more: keys.next().is_some(), ..RangeResponse::default() }
    }
}

impl State {
    pub(super) fn in_use(&self, index: usize) -> u64 {
        self.members[index].db_size.min(self.space.live + self.space.history)
    }

    pub(super) fn is_writable(&self) -> bool {
        self.is_serving() && !self.alarms.iter().any(|(_, alarm)| *alarm == i32::from(AlarmType::Nospace))
    }

    /// Raises NOSPACE for each running member at its quota, as the next write does in a real cluster.
    pub(super) fn enforce_quota(&mut self) {
        let full = self.members.iter().filter(|member| member.up && member.db_size >= self.space.quota);
        self.alarms.extend(full.map(|member| (member.id, AlarmType::Nospace.into())));
    }

    /// Rewrites a member's database. Without disk space for the copy, the partial copy fills the disk.
    pub(super) fn defragment(&mut self, index: usize) -> Result<(), Status> {
        let size = self.in_use(index).next_multiple_of(PAGE).max(4 * PAGE);
        let member = &mut self.members[index];
        if member.faults.disk_free_kib.is_some_and(|free| free * 1024 < size) {
            member.faults.disk_free_kib = Some(0);
            member.has_temp_file = true;
            return Err(Status::unknown("no space left on device"));
        }
        member.db_size = size;
        Ok(())
    }
}

impl Ensemble {
    /// Simulates writes that replace the live data with `live_kib` and add `history_kib` of old revisions.
    pub fn write(&self, live_kib: u64, history_kib: u64) {
        self.update(|state| {
            state.space.live = live_kib * 1024;
            state.space.history += history_kib * 1024;
            let in_use = (state.space.live + state.space.history).next_multiple_of(PAGE);
            for member in &mut state.members {
                member.db_size = member.db_size.max(in_use);
            }
        });
    }

    /// Returns the free KiB on the data disk of the member on `node`, if the scenario limits it.
    pub fn disk_free_kib(&self, node: &str) -> Option<u64> {
        self.lock().member_on(node)?.faults.disk_free_kib
    }

    /// Returns the path of the file that a failed defragmentation left on `node`.
    pub fn temp_file(&self, node: &str) -> Option<&'static str> {
        self.lock().member_on(node)?.has_temp_file.then_some(TEMP_FILE)
    }
}
