//! The steps. Each directory is a layer, and imports only those before it in this list: [`node`], [`boot`], [`etcd`],
//! [`checks`], [`guard`], [`service`], [`edit`], [`drain`], [`resolve`], [`repair`].
//!
//! A step reads before it writes, journals each change before making it, verifies the effect and returns a
//! summary. It may be dropped at any await point, since the journal already records what it started.
//!
//! A step is planned in `plan::kinds`, and `run::dispatch` calls it.

pub mod boot;
pub mod checks;
pub mod drain;
pub(crate) mod edit;
pub(crate) mod etcd;
pub(crate) mod guard;
pub(crate) mod node;
pub(crate) mod repair;
pub mod resolve;
pub(crate) mod service;

pub(crate) use node::taint::untaint_node;
