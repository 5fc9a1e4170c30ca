//! Classifies why the API server refused an eviction, based on the status code, reason and causes.
//!
//! The 500 for a pod with several PDBs (`eviction.go`) has no reason or cause and must be recognized by its
//! message. So must denials by webhooks and policies (see `Denial`).

use crate::Error;
use crate::kube::client::api_error::{ApiStatus, StatusCause};
use crate::kube::client::denial::Denial;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{BudgetKey, FailureKind, PodKey};

/// The reason that an eviction was refused. Each calls for different handling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RefusalClass {
    /// The PDB currently allows no disruptions (429 with a `DisruptionBudget` cause). Waiting may help.
    BudgetExhausted {
        budget: Option<BudgetKey>,
        desired_healthy: Option<i32>,
        current_healthy: Option<i32>,
    },
    /// The PDB's status is older than its spec because the disruption controller is lagging (429 with
    /// `Retry-After: 10`).
    BudgetStale {
        budget: Option<BudgetKey>,
    },
    /// The PDB's status cannot be computed (`SyncFailed`), or has values that never allow a disruption.
    BudgetBroken {
        budget: Option<BudgetKey>,
        reason: String,
    },
    /// More than one PDB selects the pod (500). It cannot be evicted until only one does.
    MultipleBudgets,
    /// The server is shedding load (429 without a `DisruptionBudget` cause).
    Throttled,
    /// The namespace is being deleted (403 with a `NamespaceTerminating` cause), which will also delete the
    /// pod.
    NamespaceTerminating,
    /// An admission webhook denied the request. An operator's webhook may have started moving the pod in
    /// response.
    Webhook {
        name: String,
        message: String,
    },
    /// The named admission webhook could not be called.
    WebhookUnavailable(String),
    /// An admission policy or built-in admission plugin denied the eviction. More RBAC permissions will not
    /// help.
    Policy {
        /// The source of the denial: `policy NAME` or `the API server`.
        name: String,
        message: String,
    },
    /// Another pod now has this name (409 on the UID precondition).
    Replaced,
    /// The pod or PDB was modified concurrently (409), and the request can be retried. A 409 also has this
    /// class until the pod is known to have been replaced.
    Conflict,
    /// RBAC forbids the request (403). Contains a description of the missing rule.
    Forbidden(String),
    Other,
}

/// The hint for a request denied during admission.
pub(in crate::kube) const ADMISSION_DENIED_HINT: &str =
    "contact the admission policy's owner; more RBAC permissions will not help";
/// The hint for a webhook that cannot be called.
pub(in crate::kube) const WEBHOOK_UNAVAILABLE_HINT: &str =
    "check the webhook's pods; the API server rejects this request while they are down";

/// Attaches the refusal class to an eviction or deletion error, and adjusts its kind and hint. `permission`
/// describes the RBAC permission that the request needs.
pub(in crate::kube) fn annotate_error(
    pod: &PodKey,
    permission: &str,
    status: &ApiStatus,
    mut error: Error,
) -> Error {
    let refusal = classify(pod, permission, status, &error);
    let (kind, hint) = match &refusal {
        RefusalClass::BudgetExhausted { .. } => (FailureKind::Refused, None),
        RefusalClass::BudgetBroken { .. } => (FailureKind::Refused, Some("the PDB's owner must fix it")),
        RefusalClass::MultipleBudgets => {
            (FailureKind::Refused, Some("the pod's owner must delete or narrow one of the PDBs"))
        }
        RefusalClass::BudgetStale { .. } | RefusalClass::Throttled => (FailureKind::Throttled, None),
        RefusalClass::NamespaceTerminating => {
            (FailureKind::Refused, Some("the pod will be deleted with its namespace"))
        }
        RefusalClass::WebhookUnavailable(_) => (FailureKind::Unreachable, Some(WEBHOOK_UNAVAILABLE_HINT)),
        RefusalClass::Webhook { .. } => {
            (FailureKind::Refused, Some("its operator may reschedule the pod; wait, or contact its owner"))
        }
        RefusalClass::Policy { .. } => (FailureKind::Refused, Some(ADMISSION_DENIED_HINT)),
        RefusalClass::Replaced | RefusalClass::Conflict => (FailureKind::Conflict, None),
        RefusalClass::Forbidden(_) | RefusalClass::Other => (error.kind, None),
    };

    error.kind = kind;
    if let Some(hint) = hint {
        error.hint = Some(hint.to_owned());
    } else if kind != FailureKind::Forbidden {
        error.hint = None;
    }
    error.refusal = Some(refusal);
    error
}

fn classify(pod: &PodKey, permission: &str, status: &ApiStatus, error: &Error) -> RefusalClass {
    let cause = |reason: &str| status.causes().iter().find(|cause| cause.reason == reason);
    let is_about_budget =
        status.details.as_ref().is_some_and(|details| details.kind.starts_with("poddisruptionbudget"));
    match (status.code, Denial::parse(&status.message)) {
        (_, Some(Denial::Webhook { name, message })) => RefusalClass::Webhook { name, message },
        (_, Some(Denial::WebhookUnavailable { name, .. })) => RefusalClass::WebhookUnavailable(name),
        (429, _) => match cause("DisruptionBudget") {
            Some(cause) => classify_budget_cause(pod, cause, error.retry_after.is_some()),
            None => RefusalClass::Throttled,
        },
        (403, _) if cause("NamespaceTerminating").is_some() => RefusalClass::NamespaceTerminating,
        (403, _) if is_about_budget => RefusalClass::BudgetBroken {
            budget: status.details.as_ref().map(|details| budget_key(pod, &details.name)),
            reason: sanitize(&status.message),
        },
        (409, _) => RefusalClass::Conflict,
        (500, _)
            if status.reason.is_empty() && status.message.contains("more than one PodDisruptionBudget") =>
        {
            RefusalClass::MultipleBudgets
        }
        (_, Some(Denial::Policy { name, message })) => RefusalClass::Policy { name, message },
        (403, _) => RefusalClass::Forbidden(format!("{permission} in namespace {}", pod.namespace)),
        _ => RefusalClass::Other,
    }
}

/// Classifies a refusal with a `DisruptionBudget` cause. The server only sends `Retry-After` for a stale
/// status.
fn classify_budget_cause(pod: &PodKey, cause: &StatusCause, has_retry_after: bool) -> RefusalClass {
    let tokens: Vec<&str> = cause.message.split_ascii_whitespace().collect();
    let budget = tokens.strip_prefix(&["The", "disruption", "budget"]).and_then(|rest| rest.first());
    let budget = budget.map(|name| budget_key(pod, name));
    if has_retry_after {
        return RefusalClass::BudgetStale { budget };
    }

    let number_after = |keyword: &str| {
        let index = tokens.iter().position(|token| *token == keyword)?;
        tokens.get(index + 1)?.parse::<i32>().ok()
    };
    let desired_healthy = number_after("needs");
    let current_healthy = number_after("has");
    if desired_healthy.is_none() && current_healthy.is_none() && tokens.contains(&"sync:") {
        return RefusalClass::BudgetBroken { budget, reason: sanitize(&cause.message) };
    }
    RefusalClass::BudgetExhausted { budget, desired_healthy, current_healthy }
}

fn budget_key(pod: &PodKey, name: &str) -> BudgetKey {
    BudgetKey { namespace: pod.namespace.clone(), name: sanitize(name).into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::client::api_error::{self, ClientIdentity};
    use crate::kube::client::request::ApiRequest;
    use serde_json::{Value, json};
    use std::time::Duration;

    fn eviction_error(code: u16, retry_after: Option<u64>, body: &Value) -> Error {
        let pod = PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u".into() };
        let mut request = ApiRequest::post("evict", "shop/web-1", "/".into(), &json!({}));
        request.eviction = Some(pod);
        let wait = retry_after.map(Duration::from_secs);
        api_error::from_response(
            &request,
            code,
            wait,
            &serde_json::to_vec(body).unwrap(),
            &ClientIdentity::default(),
        )
    }

    fn budget_status(text: &str, wait: Option<u64>) -> Value {
        json!({"kind": "Status", "status": "Failure", "reason": "TooManyRequests", "code": 429,
            "message": "Cannot evict pod as it would violate the pod's disruption budget.",
            "details": {"causes": [{"reason": "DisruptionBudget", "message": text}], "retryAfterSeconds": wait.unwrap_or(0)}})
    }

    #[test]
    fn parses_counts_of_exhausted_budget() {
        let error = eviction_error(
            429,
            None,
            &budget_status("The disruption budget web needs 2 healthy pods and has 2 currently", None),
        );

        let key = BudgetKey { namespace: "shop".into(), name: "web".into() };
        assert_eq!(
            error.refusal,
            Some(RefusalClass::BudgetExhausted {
                budget: Some(key),
                desired_healthy: Some(2),
                current_healthy: Some(2)
            })
        );
        assert_eq!((error.kind, error.retry_after), (FailureKind::Refused, None));
        assert!(error.to_string().contains("needs 2 healthy pods"), "{error}");
    }

    #[test]
    fn classifies_stale_and_broken_budgets() {
        let text = "The disruption budget web is still being processed by the server.";
        let error = eviction_error(429, Some(10), &budget_status(text, Some(10)));
        assert!(matches!(error.refusal, Some(RefusalClass::BudgetStale { budget: Some(_) })));
        assert_eq!(error.retry_after, Some(Duration::from_secs(10)));
        assert!(error.kind.is_transient());
        let sync = "The disruption budget web does not allow evicting pods currently because it failed sync: no scale";
        assert!(matches!(
            eviction_error(429, None, &budget_status(sync, None)).refusal,
            Some(RefusalClass::BudgetBroken { .. })
        ));
    }

    #[test]
    fn classifies_load_shedding_as_throttled() {
        let error = eviction_error(429, Some(1), &json!("Too many requests, please try again later."));
        assert_eq!((error.refusal, error.kind), (Some(RefusalClass::Throttled), FailureKind::Throttled));
        assert_eq!(error.retry_after, Some(Duration::from_secs(1)));
    }

    #[test]
    fn classifies_remaining_refusals() {
        let status = |code: u16, reason: &str, message: &str, details: Value| json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code, "message": message, "details": details});
        let class_of = |code, reason: &str, message: &str, details| {
            eviction_error(code, None, &status(code, reason, message, details)).refusal
        };
        let two = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        assert_eq!(class_of(500, "", two, Value::Null), Some(RefusalClass::MultipleBudgets));
        assert_eq!(
            class_of(500, "InternalError", "etcdserver: request timed out", Value::Null),
            Some(RefusalClass::Other)
        );

        let terminating = json!({"causes": [{"reason": "NamespaceTerminating", "message": "m", "field": "metadata.namespace"}]});
        assert_eq!(
            class_of(403, "Forbidden", "unable to create new content", terminating),
            Some(RefusalClass::NamespaceTerminating)
        );

        let negative = json!({"name": "web", "group": "policy", "kind": "poddisruptionbudgets"});
        assert!(matches!(
            class_of(403, "Forbidden", "pdb disruptions allowed is negative", negative),
            Some(RefusalClass::BudgetBroken { budget: Some(key), .. }) if key.name == "web"
        ));
        assert!(
            matches!(class_of(403, "Forbidden", "no", Value::Null), Some(RefusalClass::Forbidden(rule)) if rule.contains("pods/eviction"))
        );

        let denied = "admission webhook \"drain.strimzi.io\" denied the request: later";
        assert_eq!(
            class_of(403, "Forbidden", denied, Value::Null),
            Some(RefusalClass::Webhook { name: "drain.strimzi.io".into(), message: "later".into() })
        );

        let error = eviction_error(500, None, &status(500, "", denied, Value::Null));
        assert_eq!(error.kind, FailureKind::Refused, "a denial is recognized regardless of its status code");

        let policy = "pods \"web-1\" is forbidden: ValidatingAdmissionPolicy 'keep' with binding 'b' denied request: ask us";
        for code in [403, 422] {
            let error = eviction_error(code, None, &status(code, "Forbidden", policy, Value::Null));
            let policy = RefusalClass::Policy { name: "policy keep".into(), message: "ask us".into() };
            assert_eq!((error.refusal, error.kind), (Some(policy), FailureKind::Refused));
            assert!(error.hint.is_some_and(|hint| !hint.contains("grant this user")));
        }

        let failed = "Internal error occurred: failed calling webhook \"w.x\": connection refused";
        let error = eviction_error(500, None, &status(500, "InternalError", failed, Value::Null));
        assert_eq!(
            (error.refusal, error.kind),
            (Some(RefusalClass::WebhookUnavailable("w.x".into())), FailureKind::Unreachable)
        );
        assert_eq!(class_of(409, "Conflict", "m", Value::Null), Some(RefusalClass::Conflict));
    }
}
