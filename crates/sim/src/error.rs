//! The simulator's error type.

/// An error while setting up a simulated cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A certificate or key could not be generated or parsed.
    #[error("invalid certificate or key for the simulated cluster: {0}")]
    Certificate(String),
    #[error("could not set up TLS for the simulated cluster")]
    Tls(#[from] rustls::Error),
    /// A file in the cluster's directory could not be read or written.
    #[error("could not access {path}")]
    File { path: String, source: std::io::Error },
    /// No machine has this name, or the machine does not run the requested service.
    #[error("the simulated cluster has no machine or control-plane node {0:?}")]
    UnknownMachine(String),
    /// No port could be bound on the loopback interface.
    #[error("could not listen on the loopback interface")]
    Listen(#[source] std::io::Error),
}

impl Error {
    pub(crate) fn certificate(error: impl ToString) -> Self {
        Self::Certificate(error.to_string())
    }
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
