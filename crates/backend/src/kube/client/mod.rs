//! How a request reaches the API server, and how its response is read.

pub(super) mod address;
pub(super) mod api_error;
pub(super) mod body;
pub(super) mod cache;
pub(super) mod connect;
pub(super) mod denial;
pub(super) mod endpoints;
pub(super) mod exec;
pub(super) mod hedge;
pub(super) mod list;
pub(super) mod outage_memory;
pub(super) mod port_forward;
pub(super) mod read_ahead;
pub(super) mod request;
pub(super) mod service;
pub(super) mod shapes;
pub(super) mod splitter;
#[cfg(test)]
pub(super) mod testing;
pub(super) mod transport;
pub(super) mod watch;
