//! What every step may do with its node: find it, mark it, and tell what others have done to it.

pub(crate) mod autoscaler_guard;
pub(super) mod cordon_owner;
pub(super) mod inherited_cordon;
pub(crate) mod load_balancer;
pub(crate) mod local_command;
pub(crate) mod lock;
pub(super) mod lookup;
pub(crate) mod node_check;
pub(crate) mod own_node;
pub(crate) mod stale_marks;
pub(crate) mod taint;
pub(crate) mod volumes;
