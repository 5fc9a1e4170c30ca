//! Converts TLS, connection and gRPC errors from etcd members into backend errors.

use crate::Error;
use crate::error::root_cause;
use pitstop_domain::FailureKind;
use rustls::{AlertDescription, CertificateError};
use std::error::Error as _;
use std::io;
use tonic::{Code, Status};

/// Returns whether `status` was generated locally by a connection failure instead of being sent by the
/// member.
pub(super) fn is_transport_error(status: &Status) -> bool {
    status.source().is_some()
}

/// Converts a gRPC status into an error. The kind depends on the status code, never on the message.
pub(super) fn from_grpc_status(op: &'static str, label: &str, status: &Status) -> Error {
    if is_transport_error(status) {
        return Error::unreachable(op, label, "connection lost").because(root_cause(status));
    }

    let kind = match status.code() {
        Code::Unavailable | Code::Aborted => FailureKind::Unreachable,
        Code::DeadlineExceeded => FailureKind::Timeout,
        Code::PermissionDenied => FailureKind::Forbidden,
        Code::Unauthenticated => FailureKind::Unauthorized,
        Code::ResourceExhausted => FailureKind::Throttled,
        Code::FailedPrecondition | Code::InvalidArgument | Code::Unimplemented => FailureKind::Refused,
        Code::OutOfRange => FailureKind::Gone,
        Code::NotFound => FailureKind::NotFound,
        Code::Cancelled => FailureKind::Cancelled,
        _ => FailureKind::Unexpected,
    };
    Error::new(kind, op, label, status.message())
}

/// Converts an I/O error from a TLS handshake, or from the first read after it, into an error with a hint
/// where possible.
pub(super) fn from_tls_error(label: &str, server_name: &str, error: &io::Error) -> Error {
    let fail = |kind, message: String| Error::new(kind, "connect to", label, message);
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(cert_error)) => {
            from_certificate_error(label, server_name, cert_error)
        }
        Some(rustls::Error::AlertReceived(alert)) if is_client_certificate_alert(*alert) => {
            fail(FailureKind::Unauthorized, format!("the member rejected the client certificate ({alert:?})"))
                .hint("etcd.cert must be unexpired and signed by a CA that the member trusts")
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            fail(FailureKind::Unexpected, "the endpoint does not use TLS".to_owned())
                .hint("check the port, or specify the endpoint as http://host:port")
        }
        Some(other) => fail(FailureKind::Unexpected, format!("TLS: {other}")),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            fail(FailureKind::Unreachable, "connection closed during the TLS handshake".to_owned())
        }
        None => fail(FailureKind::Unreachable, error.to_string()),
    }
}

fn from_certificate_error(label: &str, server_name: &str, cert_error: &CertificateError) -> Error {
    let fail = |message: String| Error::new(FailureKind::Identity, "connect to", label, message);
    match cert_error {
        CertificateError::NotValidForName => fail(format!("its certificate is not valid for {server_name}"))
            .hint("set etcd.server_name to a name in the certificate"),
        CertificateError::NotValidForNameContext { presented, .. } => {
            fail(format!("its certificate is valid for {}, not {server_name}", presented.join(", ")))
                .hint("set etcd.server_name to one of these names")
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            fail("its certificate is not signed by the configured CA".to_owned())
                .hint("set etcd.ca to the CA that signed the members' certificates")
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            fail("its certificate has expired".to_owned())
                .hint("renew etcd's expired certificate, for example with kubeadm certs renew")
        }
        other => fail(format!("its certificate is invalid: {other}")),
    }
}

fn is_client_certificate_alert(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateRequired
            | AlertDescription::UnknownCA
            | AlertDescription::AccessDenied
            | AlertDescription::DecryptError
            | AlertDescription::HandshakeFailure
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_grpc_codes_to_failure_kinds() {
        let kind = |status: Status| from_grpc_status("ask", "cp-1", &status).kind;
        assert_eq!(kind(Status::unavailable("etcdserver: no leader")), FailureKind::Unreachable);
        assert_eq!(kind(Status::failed_precondition("etcdserver: not leader")), FailureKind::Refused);
        assert_eq!(kind(Status::out_of_range("compacted")), FailureKind::Gone);
        assert_eq!(kind(Status::permission_denied("x")), FailureKind::Forbidden);
    }

    #[test]
    fn distinguishes_tls_errors() {
        let convert = |error: rustls::Error| from_tls_error("cp-1", "10.0.0.1", &io::Error::other(error));
        let refused = convert(rustls::Error::AlertReceived(AlertDescription::UnknownCA));
        assert_eq!(refused.kind, FailureKind::Unauthorized);
        assert!(refused.to_string().contains("rejected the client certificate"), "{refused}");
        let name = convert(rustls::Error::InvalidCertificate(CertificateError::NotValidForName));
        assert_eq!(name.kind, FailureKind::Identity);
        assert!(name.to_string().contains("not valid for 10.0.0.1"), "{name}");
        let issuer = convert(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer));
        assert!(issuer.to_string().contains("configured CA"), "{issuer}");
    }
}
