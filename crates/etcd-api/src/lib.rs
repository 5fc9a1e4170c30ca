//! etcd's gRPC messages and stubs, generated from `etcd.proto` and checked in so that builds need no code generation.
//!
//! After changing `etcd.proto`, run `UPDATE_ETCD_API=1 cargo test -p pitstop-etcd-api`.
#![allow(missing_docs, clippy::pedantic, reason = "generated code")]

include!("etcd.generated.rs");
