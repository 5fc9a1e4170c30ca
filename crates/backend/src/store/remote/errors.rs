//! Converts object store errors into one-line messages.
//!
//! Responses may contain key IDs and signatures, so only their error code is reported, never their body.

use super::Bucket;
use super::command::CredentialsError;
use super::location::Scheme;
use crate::Error;
use crate::error::{error_chain, root_cause};
use pitstop_domain::FailureKind;

/// Returns whether `error` reports that the bucket does not exist.
pub(super) fn is_missing_bucket(error: &object_store::Error) -> bool {
    matches!(extract_code(&full_message(error)).as_deref(), Some("NoSuchBucket" | "ContainerNotFound"))
}

/// Converts the failure to build a client, which means that its settings or credentials are incomplete.
pub(super) fn from_build_error(bucket: &Bucket, error: &object_store::Error) -> Error {
    // Quoted text may be part of a key.
    let message = root_cause(error).to_string();
    missing_credentials(bucket, &strip_body(message.split(['"', '`', '\'']).next().unwrap_or_default()))
}

/// Converts a failed request into an error for the operation `op`.
pub(super) fn from_store_error(op: &'static str, bucket: &Bucket, error: &object_store::Error) -> Error {
    use object_store::Error as E;

    let fail = |kind, message: &str| Error::new(kind, op, bucket, message);
    let text = full_message(error);
    let code = extract_code(&text);
    let with_code = |message: &str| {
        code.as_ref().map_or_else(|| message.to_owned(), |code| format!("{message} ({code})"))
    };
    let refused = || {
        fail(FailureKind::Unauthorized, &with_code("object storage rejected the credentials"))
            .hint(credentials_hint(bucket))
    };

    match error {
        E::Unauthenticated { .. } => refused(),
        E::PermissionDenied { .. } if is_credentials_error(code.as_deref()) => refused(),
        // Azure returns this code for a bad key, a firewall rule and a missing permission alike.
        E::PermissionDenied { .. } if code.as_deref() == Some("AuthorizationFailure") => fail(
            FailureKind::Unauthorized,
            "object storage rejected the credentials or this source address (AuthorizationFailure)",
        )
        .hint(credentials_hint(bucket)),
        E::PermissionDenied { .. } => {
            fail(FailureKind::Forbidden, &with_code("authenticated, but access was denied"))
                .hint("grant permission to write, read and delete objects under the prefix")
        }
        E::NotFound { .. } if is_missing_bucket(error) => fail(FailureKind::NotFound, "bucket not found"),
        E::NotFound { .. } => fail(FailureKind::NotFound, &with_code("not found")),
        E::AlreadyExists { .. } | E::Precondition { .. } => {
            fail(FailureKind::Conflict, "object already exists; not overwriting")
        }
        // These errors come from the token endpoint.
        _ if is_credentials_error(code.as_deref())
            || matches!(code.as_deref(), Some("HTTP 401" | "HTTP 403")) =>
        {
            refused()
        }
        _ => match &code {
            Some(code) => fail(FailureKind::Unexpected, &format!("object storage returned {code}")),
            None => classify_other_error(op, bucket, error),
        },
    }
}

fn classify_other_error(op: &'static str, bucket: &Bucket, error: &object_store::Error) -> Error {
    let fail = |kind, message: String| Error::new(kind, op, bucket, message);
    let root = root_cause(error);
    if let Some(reason) = root.downcast_ref::<CredentialsError>() {
        return fail(FailureKind::Unauthorized, format!("no credentials: {reason}"))
            .hint(credentials_hint(bucket));
    }

    let message = root.to_string();
    if message.contains("invalid peer certificate") {
        return fail(FailureKind::Identity, format!("untrusted certificate: {message}"))
            .hint("set ca in [cluster.CONTEXT.snapshot.s3], or AWS_CA_BUNDLE");
    }

    if root.is::<std::io::Error>() || root.is::<hyper::Error>() || message.contains("dns error") {
        let message = format!("object storage unreachable or connection lost: {message}");
        return fail(FailureKind::Unreachable, message)
            .hint("the upload did not complete; check the network, then retry");
    }
    fail(FailureKind::Unexpected, strip_body(&message))
}

/// Returns the error for missing or incomplete credentials.
pub(super) fn missing_credentials(bucket: &Bucket, reason: &str) -> Error {
    let message = format!("incomplete credentials: {reason}");
    Error::local("open", bucket, message).hint(credentials_hint(bucket))
}

/// Returns the first line of an external message, cut off before any XML or JSON response body.
fn strip_body(message: &str) -> String {
    message.split(['<', '\n', '{']).next().unwrap_or_default().trim().chars().take(200).collect()
}

/// Joins an error and its causes into one string. The result is for matching only and must not be displayed.
fn full_message(error: &object_store::Error) -> String {
    error_chain(error).map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// Extracts the error code from `<Code>X</Code>` (S3 and Azure) or `"error": "X"` (others), falling back to
/// the HTTP status.
fn extract_code(text: &str) -> Option<String> {
    let between = |from: &str, to: &str| {
        let rest = &text[text.find(from)? + from.len()..];
        Some(rest[..rest.find(to)?].to_owned())
    };

    let is_valid_code = |code: &String| {
        !code.is_empty()
            && code.len() < 60
            && code.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
    };
    let found = between("<Code>", "</Code>").or_else(|| between("\"error\": \"", "\"")).filter(is_valid_code);
    found.or_else(|| {
        let status = between("non-2xx status code: ", " ").filter(is_valid_code)?;
        Some(format!("HTTP {status}"))
    })
}

fn is_credentials_error(code: Option<&str>) -> bool {
    matches!(
        code,
        Some(
            "InvalidAccessKeyId"
                | "SignatureDoesNotMatch"
                | "InvalidToken"
                | "ExpiredToken"
                | "TokenRefreshRequired"
                | "AuthenticationFailed"
                | "InvalidAuthenticationInfo"
                | "NotSignedUp"
                | "RequestTimeTooSkewed"
                | "invalid_grant"
        )
    )
}

fn credentials_hint(bucket: &Bucket) -> &'static str {
    match bucket.scheme {
        Scheme::S3 => {
            "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or the profile in ~/.aws/credentials, and the system \
             clock"
        }
        Scheme::Gs => {
            "check GOOGLE_APPLICATION_CREDENTIALS and the system clock, or run gcloud auth application-default login"
        }
        Scheme::Az => "check AZURE_STORAGE_ACCOUNT_NAME, AZURE_STORAGE_ACCOUNT_KEY and the system clock",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::FailureKind;

    fn bucket() -> Bucket {
        Bucket { scheme: Scheme::S3, name: "b".into(), prefix: String::new() }
    }

    fn http_error(status: &str, body: &str) -> object_store::Error {
        let text = format!("Server returned non-2xx status code: {status}: {body}");
        object_store::Error::Generic { store: "S3", source: text.into() }
    }

    #[test]
    fn reports_only_error_code_of_response() {
        let body =
            "<Error><Code>SignatureDoesNotMatch</Code><AWSAccessKeyId>AKIASECRET</AWSAccessKeyId></Error>";
        let denied =
            object_store::Error::PermissionDenied { path: "x".into(), source: body.to_owned().into() };
        let error = from_store_error("copy", &bucket(), &denied);
        assert_eq!(error.kind, FailureKind::Unauthorized);

        let message = error.to_string();
        assert!(message.contains("rejected the credentials (SignatureDoesNotMatch)"), "{message}");
        assert!(!message.contains("AKIASECRET"), "{message}");

        let unavailable =
            from_store_error("copy", &bucket(), &http_error("503 Service Unavailable", "AKIASECRET"));
        assert!(
            unavailable.to_string().contains("returned HTTP 503")
                && !unavailable.to_string().contains("AKIA"),
            "{unavailable}"
        );
    }

    #[test]
    fn distinguishes_missing_bucket_from_missing_object() {
        let not_found = |body: &str| object_store::Error::NotFound { path: "x".into(), source: body.into() };
        let error = from_store_error("copy", &bucket(), &not_found("<Code>NoSuchBucket</Code>"));
        assert_eq!((error.kind, error.message.as_str()), (FailureKind::NotFound, "bucket not found"));
        assert!(is_missing_bucket(&not_found("<Code>NoSuchBucket</Code>")));
        assert!(is_missing_bucket(&not_found("<Code>ContainerNotFound</Code>")));
        assert!(!is_missing_bucket(&not_found("<Code>NoSuchKey</Code>")));
    }

    #[test]
    fn incomplete_credentials_error_omits_secrets() {
        let message = "invalid type: string \"s3cr3t\", expected a map".to_owned();
        let error = object_store::Error::Generic { store: "GCS", source: message.into() };
        let error = from_build_error(&Bucket { scheme: Scheme::Gs, ..bucket() }, &error);
        assert!(error.to_string().contains("incomplete credentials: invalid type: string"), "{error}");
        assert!(!format!("{error:?}").contains("s3cr3t"), "{error:?}");
        assert!(error.hint.is_some_and(|hint| hint.contains("GOOGLE_APPLICATION_CREDENTIALS")));
    }

    #[test]
    fn reports_lost_connection_as_unreachable() {
        let lost = std::io::Error::new(std::io::ErrorKind::ConnectionReset, "connection reset");
        let error = from_store_error(
            "copy",
            &bucket(),
            &object_store::Error::Generic { store: "S3", source: lost.into() },
        );
        assert_eq!(error.kind, FailureKind::Unreachable);
        assert!(error.to_string().contains("connection lost"), "{error}");
    }

    #[test]
    fn classifies_timeout_by_type_not_by_message() {
        use object_store::client::{HttpError, HttpErrorKind};
        let kind = |source| {
            from_store_error("copy", &bucket(), &object_store::Error::Generic { store: "S3", source }).kind
        };
        let timeout = std::io::Error::new(std::io::ErrorKind::TimedOut, "any wording");
        assert_eq!(kind(HttpError::new(HttpErrorKind::Timeout, timeout).into()), FailureKind::Unreachable);
        assert_eq!(kind("no response within 5s".into()), FailureKind::Unexpected);
    }
}
