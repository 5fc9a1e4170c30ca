//! A simulated Kubernetes cluster that speaks the real API, etcd and SSH protocols and shares no logic with
//! pitstop itself.

mod actors;
pub mod api;
pub mod apiserver;
pub mod cluster;
pub mod credentials;
mod directory;
pub mod entropy;
pub mod error;
pub mod etcd;
pub mod fault_injector;
pub mod host;
mod hosts;
mod json;
pub mod machine;
pub mod pace;
pub mod pki;
pub mod scenario;
pub mod serve;
mod services;
pub mod store;
pub mod subject;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod wire;
pub mod world;

pub use api::Api;
pub use cluster::Cluster;
pub use credentials::Credentials;
pub use error::Error;
pub use etcd::{Ensemble, MemberFaults};
pub use host::Host;
use json::JsonExt;
pub use machine::Machine;
pub use pace::Pace;
pub use scenario::Scenario;
pub use scenario::{Action, NodeSpec, Span};
pub use serve::{ServedCluster, serve};
pub use store::{ChangeKind, FieldError, Object, Resource, Status, Store};

/// Runs `task` in the background until it finishes or `stop` is cancelled.
fn spawn_until(stop: &tokio_util::sync::CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(stop.clone().run_until_cancelled_owned(task));
}
