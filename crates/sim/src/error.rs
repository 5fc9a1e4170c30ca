//! The simulator's error type.

/// An error while setting up a simulated cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A certificate or key could not be generated or parsed.
    #[error("the simulated cluster's certificate or key is unusable: {0}")]
    Certificate(String),
    #[error("the simulated cluster cannot set up TLS")]
    Tls(#[from] rustls::Error),
    /// A file in the cluster's directory could not be read or written.
    #[error("cannot use {path}")]
    File {
        path: String,
        #[source]
        source: std::io::Error,
    },
    /// No machine has this name, or the machine does not run the requested service.
    #[error("the simulated cluster has no control plane or machine {0:?}")]
    UnknownMachine(String),
    /// No port could be bound on the loopback interface.
    #[error("cannot listen on the loopback interface")]
    Listen(#[source] std::io::Error),
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::Certificate(error.to_string())
    }
}

impl From<russh::keys::ssh_key::Error> for Error {
    fn from(error: russh::keys::ssh_key::Error) -> Self {
        Self::Certificate(error.to_string())
    }
}
