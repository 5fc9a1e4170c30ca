//! The changes to nodes, pods and workloads. Each needs a permit.

pub(super) mod cordon;
mod drain_note;
pub(super) mod evict;
pub(super) mod load_balancers;
pub(super) mod node_status;
pub(super) mod reboot_need;
pub(super) mod reboot_request;
pub mod refusal;
pub(super) mod removal;
pub(super) mod taint;
pub(super) mod temporary;
