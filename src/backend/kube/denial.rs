//! Parses denials from admission webhooks, admission policies and built-in admission plugins.
//!
//! These responses have no distinct reason or cause and can use any status code, such as 429 or 500. They can only be
//! recognized by the text that the API server wraps them in (`webhook/errors/statuserror.go`,
//! `policy/validating/dispatcher.go`, `api/errors.NewForbidden`).

use crate::domain::text::clean;

/// A request that was rejected during admission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Denial {
    /// A webhook denied the request. Some webhooks start the operation themselves and deny it until they finish.
    Webhook { name: String, says: String },
    /// A required webhook could not be called.
    Silent { name: String },
    /// An admission policy or a built-in admission plugin denied the request.
    Policy { name: String, says: String },
}

impl Denial {
    /// Parses the message of an API error. Returns `None` if it is not an admission failure.
    pub(super) fn read(message: &str) -> Option<Self> {
        let quoted = |opening: &str, mark: char| {
            let (_, rest) = message.split_once(opening)?;
            rest.split_once(mark).map(|(name, rest)| (clean(name), rest))
        };
        if let Some((name, _)) = quoted("failed calling webhook \"", '"') {
            return Some(Self::Silent { name });
        }
        if let Some((name, rest)) = quoted("admission webhook \"", '"') {
            return Some(Self::Webhook { name, says: said(rest) });
        }
        // `ValidatingAdmissionPolicy 'NAME' with binding 'BINDING' denied request: MESSAGE`
        if let Some((name, rest)) = quoted("AdmissionPolicy '", '\'') {
            return Some(Self::Policy { name: format!("policy {name}"), says: said(rest) });
        }
        // An RBAC denial reads `... is forbidden: User "NAME" cannot ...`. Any other reason comes from an admission
        // plugin.
        let (_, why) = message.split_once("\" is forbidden: ")?;
        (!why.starts_with("User \""))
            .then(|| Self::Policy { name: "the API server".to_owned(), says: clean(why) })
    }
}

/// Extracts the reason that follows `denied the request: ` or a policy's `denied request: `.
fn said(rest: &str) -> String {
    let words = rest.split_once(" request").map_or(rest, |(_, words)| words);
    let words = words.strip_prefix(':').unwrap_or(words).trim();
    if words.is_empty() { "no reason given".to_owned() } else { clean(words) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_says_no_is_told_with_his_own_words() {
        let policy = |name: &str, says: &str| Some(Denial::Policy { name: name.into(), says: says.into() });
        let webhook = |name: &str, says: &str| Some(Denial::Webhook { name: name.into(), says: says.into() });
        assert_eq!(
            Denial::read("admission webhook \"drain.strimzi.io\" denied the request: The pod will be rolled"),
            webhook("drain.strimzi.io", "The pod will be rolled")
        );
        assert_eq!(
            Denial::read("admission webhook \"w.x\" denied the request without explanation"),
            webhook("w.x", "without explanation")
        );
        assert_eq!(
            Denial::read(
                "pods \"db-0\" is forbidden: ValidatingAdmissionPolicy 'keep-db' with binding 'all' denied request: ask first"
            ),
            policy("policy keep-db", "ask first")
        );
        assert_eq!(
            Denial::read("pods \"db-0\" is forbidden: violates PodSecurity \"restricted:latest\""),
            policy("the API server", "violates PodSecurity \"restricted:latest\"")
        );
    }

    #[test]
    fn silence_and_missing_rights_are_no_denials() {
        let silent = "Internal error occurred: failed calling webhook \"w.x\": failed to call webhook: Post \"https://a/\": EOF";
        assert_eq!(Denial::read(silent), Some(Denial::Silent { name: "w.x".into() }));
        for message in [
            "pods \"db-0\" is forbidden: User \"ann\" cannot create resource \"pods/eviction\" in API group \"\" in the namespace \"shop\"",
            "Cannot evict pod as it would violate the pod's disruption budget.",
            "forbidden",
            "",
        ] {
            assert_eq!(Denial::read(message), None, "{message}");
        }
    }
}
