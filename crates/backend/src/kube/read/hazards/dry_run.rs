//! Submits a replacement pod as a dry run, and interprets a denial.

use super::references::ObjectKind;
use super::template::Template;
use super::{Inspector, NO_PERMISSION, Scope};
use crate::kube::client::denial::Denial;
use crate::kube::client::request::{ApiRequest, core_path};
use pitstop_domain::FailureKind;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::inspection::Hazard;
use pitstop_rows::parse_exact_milli;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Slightly longer than the default timeout of an admission webhook.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(12);
const SUBJECT: &str = "admission";
/// The text between the pod's name and the fields in a validation error.
const INVALID: &str = "\" is invalid: ";

/// Lowercase phrases which suggest that a denial is about who sent the request, or how, rather than about the
/// pod.
const REQUESTER_PHRASES: [&str; 14] = [
    "userinfo",
    "username",
    "requester",
    "requestor",
    "identity",
    "system:serviceaccount",
    "controller",
    "directly",
    "manually",
    "not authorized",
    "unauthorized",
    "dry run",
    "dry-run",
    "dryrun",
];

/// The API server's response to a replacement pod.
#[derive(Default)]
pub(super) struct Admission {
    pub hazard: Option<Hazard>,
    /// The pod with its defaults and whatever webhooks injected.
    pub pod: Option<Value>,
}

impl Inspector<'_> {
    /// Asks the API server whether it would admit the pod.
    pub(super) async fn dry_run(&self, template: &Template, permitted: &BTreeSet<Scope>) -> Admission {
        let namespace = &template.namespace;
        let may_send = permitted.contains(&(ObjectKind::Pod, namespace.clone()))
            && !self.is_admission_slow.load(Ordering::Relaxed);
        let Some(pod) = template.pod.as_ref().filter(|_| may_send) else { return Admission::default() };
        let request =
            ApiRequest::post("simulate a new pod in", namespace, core_path(namespace, &["pods"]), pod)
                .query("dryRun", "All")
                .with_fixed_timeout(DRY_RUN_TIMEOUT);
        match self.cluster.inner.execute(&request).await {
            Ok(response) => Admission { hazard: None, pod: serde_json::from_slice(&response.body).ok() },
            Err(error) => Admission { hazard: self.interpret(&error, template).await, pod: None },
        }
    }

    async fn interpret(&self, error: &crate::Error, template: &Template) -> Option<Hazard> {
        // The body of a validation error can quote the pod, so only its field and admission messages are
        // shown.
        let reason = match (Denial::parse(&error.message), error.kind) {
            (Some(Denial::Webhook { name, message }), _) if message.contains("does not support dry run") => {
                format!("webhook {name} does not support dry runs")
            }
            (Some(denial), _) => return self.judge(denial, template).await,
            // A copy can be invalid only because a webhook injects the same fields twice.
            (None, FailureKind::Refused) if !template.is_copy && error.message.contains(INVALID) => {
                return Some(Hazard::CannotStart(describe_invalid(&error.message)));
            }
            (None, FailureKind::Conflict) => return None,
            (None, FailureKind::Forbidden) => NO_PERMISSION.to_owned(),
            (None, FailureKind::Timeout) => {
                self.is_admission_slow.store(true, Ordering::Relaxed);
                "the dry run timed out".to_owned()
            }
            (None, _) => error
                .code
                .map_or("the dry run failed".to_owned(), |code| format!("the dry run returned {code}")),
        };
        self.skip(SUBJECT, &reason);
        None
    }

    async fn judge(&self, denial: Denial, template: &Template) -> Option<Hazard> {
        let (source, message) = match denial {
            Denial::WebhookUnavailable { name, cause } => {
                return Some(Hazard::Transient(format!("admission webhook {name} is unavailable ({cause})")));
            }
            Denial::Policy { name, message } if !name.starts_with("policy ") => {
                return builtin_hazard(message);
            }
            Denial::Policy { name, message } => (name, message),
            Denial::Webhook { name, message } => (format!("webhook {name}"), message),
        };

        let user = self.cluster.whoami().await.unwrap_or_default();
        let user = user.split(';').next().unwrap_or_default();
        let why = format!("denied by {source}: {message}");
        let is_conclusive = !template.is_copy && !is_about_requester(&message, user);
        Some(if is_conclusive {
            Hazard::CannotStart(why)
        } else {
            Hazard::Inconclusive(format!("a dry run by this user was {why}"))
        })
    }
}

/// Describes a validation error by its first field. The defaults of a LimitRange can make a valid template
/// invalid.
fn describe_invalid(message: &str) -> String {
    let fields = message.split_once(INVALID).map_or("", |(_, fields)| fields);
    let field = sanitize(fields.trim_start_matches('[').split(':').next().unwrap_or_default());
    let advice = if field.contains(".resources") { "; check the namespace's LimitRanges" } else { "" };
    format!("the API server rejects its {field} as invalid{advice}")
}

fn is_about_requester(message: &str, user: &str) -> bool {
    let is_separator = |ch: char| ch.is_whitespace() || "\"'`,()[]".contains(ch);
    let names_user = message.split(is_separator).any(|word| word.trim_end_matches(['.', ':']) == user);
    let lowercase = message.to_lowercase();
    // A phrase that is part of a longer name, such as `ingress-controller`, does not count.
    let has_phrase = |phrase: &&str| {
        let mut positions = lowercase.match_indices(*phrase);
        positions.any(|(at, _)| {
            !lowercase[..at].ends_with(['-', '/']) && !lowercase[at + phrase.len()..].starts_with('-')
        })
    };
    (names_user && !user.is_empty()) || REQUESTER_PHRASES.iter().any(has_phrase)
}

/// Interprets a denial by an admission plugin of the API server.
fn builtin_hazard(message: String) -> Option<Hazard> {
    if message.starts_with("status unknown for quota") {
        return Some(Hazard::Inconclusive(message));
    }
    // The evicted pod frees what its replacement requests, so a full quota matters only if it is already
    // exceeded.
    let is_freed = message.starts_with("exceeded quota") && !is_quota_overdrawn(&message);
    (!is_freed).then_some(Hazard::CannotStart(message))
}

/// Parses `exceeded quota: NAME, requested: cpu=1,pods=1, used: cpu=4,pods=4, limited: cpu=2,pods=4`.
fn is_quota_overdrawn(message: &str) -> bool {
    let amounts = |label: &str| -> BTreeMap<String, u128> {
        let list = message.split(", ").find_map(|part| part.strip_prefix(label)).unwrap_or_default();
        let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .filter_map(|(name, amount)| Some((name.to_owned(), parse_exact_milli(&amount.into())?)))
            .collect()
    };
    let limits = amounts("limited: ");
    amounts("used: ").iter().any(|(name, used)| limits.get(name).is_some_and(|limit| used > limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_quota_is_a_hazard_only_if_it_is_overdrawn() {
        let hazard = |used: &str| {
            builtin_hazard(format!(
                "exceeded quota: team, requested: memory=1Gi,pods=1, used: memory={used},pods=4, limited: memory=4Gi,pods=4"
            ))
        };
        assert_eq!(hazard("4096Mi"), None);
        assert!(matches!(hazard("5Gi"), Some(Hazard::CannotStart(_))));
        assert!(builtin_hazard("failed quota: team: must specify limits.cpu for: main".into()).is_some());
    }

    #[test]
    fn validation_error_is_described_without_its_values() {
        let limit = "Pod \"web-1\" is invalid: spec.containers[0].resources.requests: Invalid value: \"700m\": must be less";
        assert_eq!(
            describe_invalid(limit),
            "the API server rejects its spec.containers[0].resources.requests as invalid; check the namespace's LimitRanges"
        );
        let several =
            "Pod \"web-1\" is invalid: [spec.hostname: Invalid value: \"A\", spec.subdomain: Required value]";
        assert_eq!(describe_invalid(several), "the API server rejects its spec.hostname as invalid");
    }

    #[test]
    fn recognizes_denials_of_the_requester() {
        for message in [
            "user \"ann\" may not create pods",
            "pods must be created by a controller",
            "failed expression: request.userInfo.username.startsWith('system:')",
        ] {
            assert!(is_about_requester(message, "ann"), "{message}");
        }
        for message in
            ["container must not run as the root user", "image ingress-controller is not signed", "banned"]
        {
            assert!(!is_about_requester(message, "ann"), "{message}");
        }
    }
}
