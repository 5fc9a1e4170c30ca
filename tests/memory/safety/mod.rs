//! A run disrupts a node only on evidence, and continues only on evidence.

pub(super) mod api_outage;
pub(super) mod api_server;
pub(super) mod evidence;
pub(super) mod faults;
pub(super) mod final_check;
pub(super) mod goal;
pub(super) mod node_return;
pub(super) mod overdue_lock;
pub(super) mod pod_network;
pub(super) mod safe_work;
pub(super) mod stable_peers;
pub(super) mod timing;
pub(super) mod volume_mounts;
pub(super) mod waits;
pub(super) mod window;
