//! Parses denials from admission webhooks, admission policies and built-in admission plugins.
//!
//! These responses have no distinct reason or cause and can use any status code, such as 429 or 500. They can
//! only be recognized by the text that the API server wraps them in (`webhook/errors/statuserror.go`,
//! `policy/validating/dispatcher.go`, `api/errors.NewForbidden`).

use pitstop_domain::base::text::sanitize;

/// A request that was rejected during admission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::kube) enum Denial {
    /// A webhook denied the request. Some webhooks start the operation themselves and deny it until they
    /// finish.
    Webhook { name: String, message: String },
    /// A required webhook could not be called.
    WebhookUnavailable { name: String, cause: String },
    /// An admission policy or a built-in admission plugin denied the request.
    Policy { name: String, message: String },
}

impl Denial {
    /// Parses the message of an API error. Returns `None` if it is not an admission failure.
    pub(in crate::kube) fn parse(message: &str) -> Option<Self> {
        let quoted = |prefix: &str, quote: char| {
            let (_, rest) = message.split_once(prefix)?;
            rest.split_once(quote).map(|(name, rest)| (sanitize(name), rest))
        };
        if let Some((name, rest)) = quoted("failed calling webhook \"", '"') {
            return Some(Self::WebhookUnavailable { name, cause: root_cause(rest) });
        }
        if let Some((name, rest)) = quoted("admission webhook \"", '"') {
            return Some(Self::Webhook { name, message: extract_reason(rest) });
        }

        // `ValidatingAdmissionPolicy 'NAME' with binding 'BINDING' denied request: MESSAGE`
        if let Some((name, rest)) = quoted("AdmissionPolicy '", '\'') {
            return Some(Self::Policy { name: format!("policy {name}"), message: extract_reason(rest) });
        }

        // An RBAC denial reads `... is forbidden: User "NAME" cannot ...`. Any other reason comes from an
        // admission plugin.
        let (_, reason) = message.split_once("\" is forbidden: ")?;
        (!reason.starts_with("User \""))
            .then(|| Self::Policy { name: "the API server".to_owned(), message: sanitize(reason) })
    }
}

/// Returns the message about a pod that could not be created, without the API server's preambles.
pub(in crate::kube) fn without_preambles(message: &str) -> String {
    match Denial::parse(message) {
        Some(Denial::WebhookUnavailable { name, cause }) => format!("webhook {name} fails ({cause})"),
        Some(Denial::Webhook { name, message }) => format!("denied by webhook {name}: {message}"),
        Some(Denial::Policy { message, .. }) => message,
        None => message.replace("Internal error occurred: ", ""),
    }
}

/// Returns the end of a chain of errors, where its cause is.
fn root_cause(chain: &str) -> String {
    let start = chain.rfind("x509: ").or_else(|| Some(chain.rfind(": ")? + 2));
    sanitize(&chain[start.unwrap_or(0)..])
}

/// Extracts the reason that follows `denied the request: ` or a policy's `denied request: `.
fn extract_reason(rest: &str) -> String {
    let reason = rest.split_once(" request").map_or(rest, |(_, reason)| reason);
    let reason = reason.strip_prefix(':').unwrap_or(reason).trim();
    if reason.is_empty() { "no reason given".to_owned() } else { sanitize(reason) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_webhook_and_policy_denials() {
        let policy =
            |name: &str, message: &str| Some(Denial::Policy { name: name.into(), message: message.into() });
        let webhook =
            |name: &str, message: &str| Some(Denial::Webhook { name: name.into(), message: message.into() });
        assert_eq!(
            Denial::parse(
                "admission webhook \"drain.strimzi.io\" denied the request: The pod will be rolled"
            ),
            webhook("drain.strimzi.io", "The pod will be rolled")
        );
        assert_eq!(
            Denial::parse("admission webhook \"w.x\" denied the request without explanation"),
            webhook("w.x", "without explanation")
        );
        assert_eq!(
            Denial::parse(
                "pods \"db-0\" is forbidden: ValidatingAdmissionPolicy 'keep-db' with binding 'all' denied request: ask first"
            ),
            policy("policy keep-db", "ask first")
        );
        assert_eq!(
            Denial::parse("pods \"db-0\" is forbidden: violates PodSecurity \"restricted:latest\""),
            policy("the API server", "violates PodSecurity \"restricted:latest\"")
        );
    }

    #[test]
    fn distinguishes_unavailable_webhooks_and_rbac_errors() {
        let unavailable = "Internal error occurred: failed calling webhook \"w.x\": failed to call webhook: Post \"https://a/\": EOF";
        assert!(
            matches!(Denial::parse(unavailable), Some(Denial::WebhookUnavailable { name, .. }) if name == "w.x")
        );
        let expired = "Internal error occurred: failed calling webhook \"w.x\": failed to call webhook: Post \"https://w:443\": \
                       tls: failed to verify certificate: x509: certificate has expired: it is later";
        assert_eq!(
            without_preambles(expired),
            "webhook w.x fails (x509: certificate has expired: it is later)"
        );
        for message in [
            "pods \"db-0\" is forbidden: User \"ann\" cannot create resource \"pods/eviction\" in API group \"\" in the namespace \"shop\"",
            "Cannot evict pod as it would violate the pod's disruption budget.",
            "forbidden",
            "",
        ] {
            assert_eq!(Denial::parse(message), None, "{message}");
        }
    }
}
