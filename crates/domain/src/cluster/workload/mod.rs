//! Applications, and the state of their pods.

pub mod apps;
pub mod crash;
pub mod daemon_set;
pub mod job;
pub mod member;
pub mod outlook;
pub mod replica;
pub mod role;
pub mod rollout;
pub mod scaling;
