//! Classifies why the API server refused an eviction, based on the status code, reason and causes.
//!
//! The 500 for a pod with several PDBs (`eviction.go`) has no reason or cause and must be recognized by its message. So
//! must denials by webhooks and policies (see `Denial`).

use super::denial::Denial;
use super::fault::{ApiStatus, StatusCause};
use crate::backend::error::Error;
use crate::domain::ids::{BudgetKey, PodKey};
use crate::domain::report::FailureKind;
use crate::domain::text::clean;

/// The reason that an eviction was refused. Each calls for different handling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RefusalClass {
    /// The PDB currently allows no disruptions (429 with a `DisruptionBudget` cause). Waiting may help.
    BudgetFull {
        budget: Option<BudgetKey>,
        needs: Option<i32>,
        has: Option<i32>,
    },
    /// The PDB's status is older than its spec because the disruption controller is lagging (429 with `Retry-After:
    /// 10`).
    BudgetStale {
        budget: Option<BudgetKey>,
    },
    /// The PDB's status cannot be computed (`SyncFailed`), or has values that never allow a disruption.
    BudgetBroken {
        budget: Option<BudgetKey>,
        why: String,
    },
    /// More than one PDB selects the pod (500). It cannot be evicted until only one does.
    TwoBudgets,
    /// The server is shedding load (429 without a `DisruptionBudget` cause).
    Throttled,
    /// The namespace is being deleted (403 with a `NamespaceTerminating` cause), which will also delete the pod.
    NamespaceTerminating,
    /// An admission webhook denied the request. An operator's webhook may have started moving the pod in response.
    Webhook {
        name: String,
        says: String,
    },
    /// The named admission webhook could not be called.
    WebhookSilent(String),
    /// An admission policy or built-in admission plugin denied the eviction. More RBAC permissions will not help.
    Policy {
        /// The source of the denial: `policy NAME` or `the API server`.
        name: String,
        says: String,
    },
    /// Another pod now has this name (409 on the UID precondition).
    Replaced,
    /// The pod or PDB was modified concurrently (409), and the request can be retried. A 409 also has this class until
    /// the pod is known to have been replaced.
    Conflict,
    /// RBAC forbids the request (403). Contains a description of the missing rule.
    Forbidden(String),
    Other,
}

/// The hint for a request denied during admission.
pub(super) const ASK: &str = "ask whoever keeps that rule: a wider role does not help";
/// The hint for a webhook that cannot be called.
pub(super) const SILENT: &str =
    "look at the pods behind that webhook: while they are away the API server refuses this";

/// Attaches the refusal class to an eviction or deletion error, and adjusts its kind and hint. `permission` describes
/// the RBAC permission that the request needs.
pub(super) fn refused(pod: &PodKey, right: &str, status: &ApiStatus, mut error: Error) -> Error {
    let refusal = classify(pod, right, status, &error);
    let (kind, hint) = match &refusal {
        RefusalClass::BudgetFull { .. } => (FailureKind::Refused, None),
        RefusalClass::BudgetBroken { .. } => (FailureKind::Refused, Some("the budget needs its owner")),
        RefusalClass::TwoBudgets => {
            (FailureKind::Refused, Some("its owner must remove or narrow one of the budgets"))
        }
        RefusalClass::BudgetStale { .. } | RefusalClass::Throttled => (FailureKind::Throttled, None),
        RefusalClass::NamespaceTerminating => (FailureKind::Refused, Some("the pod goes with its namespace")),
        RefusalClass::WebhookSilent(_) => (FailureKind::Unreachable, Some(SILENT)),
        RefusalClass::Webhook { .. } => {
            (FailureKind::Refused, Some("its operator may move the pod; wait, or ask its owner"))
        }
        RefusalClass::Policy { .. } => (FailureKind::Refused, Some(ASK)),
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

fn classify(pod: &PodKey, right: &str, status: &ApiStatus, error: &Error) -> RefusalClass {
    let cause = |reason: &str| status.causes().iter().find(|cause| cause.reason == reason);
    let about_budget =
        status.details.as_ref().is_some_and(|details| details.kind.starts_with("poddisruptionbudget"));
    let denial = Denial::read(&status.message);
    match denial {
        Some(Denial::Webhook { name, says }) => return RefusalClass::Webhook { name, says },
        Some(Denial::Silent { name }) => return RefusalClass::WebhookSilent(name),
        _ => {}
    }
    match status.code {
        429 => match cause("DisruptionBudget") {
            Some(cause) => of_budget(pod, cause, error.retry_after.is_some()),
            None => RefusalClass::Throttled,
        },
        403 if cause("NamespaceTerminating").is_some() => RefusalClass::NamespaceTerminating,
        403 if about_budget => RefusalClass::BudgetBroken {
            budget: status.details.as_ref().map(|details| key(pod, &details.name)),
            why: clean(&status.message),
        },
        409 => RefusalClass::Conflict,
        500 if status.reason.is_empty() && status.message.contains("more than one PodDisruptionBudget") => {
            RefusalClass::TwoBudgets
        }
        code => match denial {
            Some(Denial::Policy { name, says }) => RefusalClass::Policy { name, says },
            _ if code == 403 => RefusalClass::Forbidden(format!("{right} in namespace {}", pod.namespace)),
            _ => RefusalClass::Other,
        },
    }
}

/// Classifies a refusal with a `DisruptionBudget` cause. The server only sends `Retry-After` for a stale status.
fn of_budget(pod: &PodKey, cause: &StatusCause, has_retry_after: bool) -> RefusalClass {
    let words: Vec<&str> = cause.message.split_ascii_whitespace().collect();
    let budget = words.strip_prefix(&["The", "disruption", "budget"]).and_then(|rest| rest.first());
    let budget = budget.map(|name| key(pod, name));
    if has_retry_after {
        return RefusalClass::BudgetStale { budget };
    }
    let after = |word: &str| {
        let at = words.iter().position(|known| *known == word)?;
        words.get(at + 1)?.parse::<i32>().ok()
    };
    let (needs, has) = (after("needs"), after("has"));
    if needs.is_none() && has.is_none() && words.contains(&"sync:") {
        return RefusalClass::BudgetBroken { budget, why: clean(&cause.message) };
    }
    RefusalClass::BudgetFull { budget, needs, has }
}

fn key(pod: &PodKey, name: &str) -> BudgetKey {
    BudgetKey { namespace: pod.namespace.clone(), name: clean(name).into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kube::fault::{self, UserName};
    use crate::backend::kube::request::ApiRequest;
    use serde_json::{Value, json};
    use std::time::Duration;

    fn answer(code: u16, retry_after: Option<u64>, body: &Value) -> Error {
        let pod = PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u".into() };
        let mut ask = ApiRequest::post("evict", "shop/web-1", "/".into(), &json!({}));
        ask.eviction = Some(pod);
        let wait = retry_after.map(Duration::from_secs);
        fault::status(&ask, code, wait, &serde_json::to_vec(body).unwrap(), &UserName::default())
    }

    fn budget(text: &str, wait: Option<u64>) -> Value {
        json!({"kind": "Status", "status": "Failure", "reason": "TooManyRequests", "code": 429,
            "message": "Cannot evict pod as it would violate the pod's disruption budget.",
            "details": {"causes": [{"reason": "DisruptionBudget", "message": text}], "retryAfterSeconds": wait.unwrap_or(0)}})
    }

    #[test]
    fn a_full_budget_tells_its_figures() {
        let error = answer(
            429,
            None,
            &budget("The disruption budget web needs 2 healthy pods and has 2 currently", None),
        );
        let key = BudgetKey { namespace: "shop".into(), name: "web".into() };
        assert_eq!(
            error.refusal,
            Some(RefusalClass::BudgetFull { budget: Some(key), needs: Some(2), has: Some(2) })
        );
        assert_eq!((error.kind, error.retry_after), (FailureKind::Refused, None));
        assert!(error.to_string().contains("needs 2 healthy pods"), "{error}");
    }

    #[test]
    fn a_lagging_status_tells_when_to_come_back() {
        let text = "The disruption budget web is still being processed by the server.";
        let error = answer(429, Some(10), &budget(text, Some(10)));
        assert!(matches!(error.refusal, Some(RefusalClass::BudgetStale { budget: Some(_) })));
        assert_eq!(error.retry_after, Some(Duration::from_secs(10)));
        assert!(error.kind.is_passing());
        let sync = "The disruption budget web does not allow evicting pods currently because it failed sync: no scale";
        assert!(matches!(
            answer(429, None, &budget(sync, None)).refusal,
            Some(RefusalClass::BudgetBroken { .. })
        ));
    }

    #[test]
    fn load_shedding_is_not_a_budget() {
        let error = answer(429, Some(1), &json!("Too many requests, please try again later."));
        assert_eq!((error.refusal, error.kind), (Some(RefusalClass::Throttled), FailureKind::Throttled));
        assert_eq!(error.retry_after, Some(Duration::from_secs(1)));
    }

    #[test]
    fn the_other_refusals() {
        let status = |code: u16, reason: &str, message: &str, details: Value| json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code, "message": message, "details": details});
        let told = |code, reason: &str, message: &str, details| {
            answer(code, None, &status(code, reason, message, details)).refusal
        };
        let two = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        assert_eq!(told(500, "", two, Value::Null), Some(RefusalClass::TwoBudgets));
        assert_eq!(
            told(500, "InternalError", "etcdserver: request timed out", Value::Null),
            Some(RefusalClass::Other)
        );
        let ending = json!({"causes": [{"reason": "NamespaceTerminating", "message": "m", "field": "metadata.namespace"}]});
        assert_eq!(
            told(403, "Forbidden", "unable to create new content", ending),
            Some(RefusalClass::NamespaceTerminating)
        );
        let negative = json!({"name": "web", "group": "policy", "kind": "poddisruptionbudgets"});
        assert!(matches!(
            told(403, "Forbidden", "pdb disruptions allowed is negative", negative),
            Some(RefusalClass::BudgetBroken { budget: Some(key), .. }) if key.name == "web"
        ));
        assert!(
            matches!(told(403, "Forbidden", "no", Value::Null), Some(RefusalClass::Forbidden(rule)) if rule.contains("pods/eviction"))
        );
        let denied = "admission webhook \"drain.strimzi.io\" denied the request: later";
        assert_eq!(
            told(403, "Forbidden", denied, Value::Null),
            Some(RefusalClass::Webhook { name: "drain.strimzi.io".into(), says: "later".into() })
        );
        let error = answer(500, None, &status(500, "", denied, Value::Null));
        assert_eq!(error.kind, FailureKind::Refused, "a denial is one whatever its code");
        let policy = "pods \"web-1\" is forbidden: ValidatingAdmissionPolicy 'keep' with binding 'b' denied request: ask us";
        for code in [403, 422] {
            let error = answer(code, None, &status(code, "Forbidden", policy, Value::Null));
            let policy = RefusalClass::Policy { name: "policy keep".into(), says: "ask us".into() };
            assert_eq!((error.refusal, error.kind), (Some(policy), FailureKind::Refused));
            assert!(error.hint.is_some_and(|hint| !hint.contains("a role bound")));
        }
        let failed = "Internal error occurred: failed calling webhook \"w.x\": connection refused";
        let error = answer(500, None, &status(500, "InternalError", failed, Value::Null));
        assert_eq!(
            (error.refusal, error.kind),
            (Some(RefusalClass::WebhookSilent("w.x".into())), FailureKind::Unreachable)
        );
        assert_eq!(told(409, "Conflict", "m", Value::Null), Some(RefusalClass::Conflict));
    }
}
