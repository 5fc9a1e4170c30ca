//! Clients for external systems (Kubernetes, etcd, hosts and disks) that return domain types.

pub mod backoff;
mod certificate;
mod clearance;
pub mod clock;
pub mod dial;
pub mod entropy;
pub mod error;
pub mod etcd;
pub mod host;
mod http;
pub mod input_file;
pub mod kube;
pub mod local;
pub mod monitoring;
pub mod notifier;
mod pipe;
pub mod power;
pub mod probe;
mod process;
pub mod progress;
mod proxy;
pub mod state_file;
pub mod store;
pub mod substitute;
pub mod user;
pub mod webhook;

pub use clearance::Clearance;
pub use dial::{Dialer, Stream};
pub use error::{Error, Result};
pub use etcd::Etcd;
pub use host::{CommandOutput, Hosts};
pub use http::tls::crypto_provider;
pub use kube::{Cluster, KubeOptions};
pub use power::Bmc;

use pitstop_domain::cmd;
