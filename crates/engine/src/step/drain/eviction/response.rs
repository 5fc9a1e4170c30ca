//! Interprets the API server's response to an eviction by its code, reason and cause (see `eviction.go`).

use super::TICK;
use super::ledger::{BLOCKED_RETRY, EvictionDecision, Ledger, MAX_RETRY_AFTER, Wait, jittered};
use super::pod_drain::EvictionState;
use crate::setup::backoff::backoff_delay;
use pitstop_backend::Error;
use pitstop_backend::error::RefusalClass;
use pitstop_backend::kube::Eviction;
use pitstop_domain::{BudgetKey, DrainOptions, FailureKind, PodKey, PodRow};
use std::time::Duration;
use tokio::time::Instant;

/// The action to take after an eviction is refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RefusalAction {
    /// Retry this pod at the given time.
    RetryAt(Instant, Wait),
    /// Retry when the PDB's status allows it, or after a delay if the PDB is unknown.
    WaitForBudget,
    /// The pod with this UID no longer exists, so wait for the watch to report its removal.
    AwaitRemoval,
    /// The API server is shedding load, so send no requests until the given time.
    PauseAll(Instant, Wait),
}

/// Returns whether the error ends the drain, because further evictions would fail too.
pub(super) fn is_fatal(error: &Error) -> bool {
    matches!(error.kind, FailureKind::Denied | FailureKind::Unauthorized | FailureKind::Identity)
}

/// Decides how to proceed after a refused eviction. `tries` is the number of earlier refusals.
pub(super) fn refusal_action(error: &Error, tries: u32, now: Instant) -> RefusalAction {
    let retry_time = |min_delay: Duration| {
        let retry_after = error.retry_after.map(|wait| wait.min(MAX_RETRY_AFTER));
        now + retry_after.unwrap_or_else(|| backoff_delay(tries).max(jittered(min_delay)))
    };
    let later =
        |min_delay: u64, wait: Wait| RefusalAction::RetryAt(retry_time(Duration::from_secs(min_delay)), wait);

    match &error.refusal {
        Some(
            RefusalClass::BudgetExhausted { .. }
            | RefusalClass::BudgetStale { .. }
            | RefusalClass::BudgetBroken { .. }
            | RefusalClass::MultipleBudgets,
        ) => RefusalAction::WaitForBudget,
        Some(RefusalClass::Replaced) => RefusalAction::AwaitRemoval,
        Some(RefusalClass::NamespaceTerminating) => later(5, Wait::new("namespace is terminating")),
        // An operator may have started to move the pod and denies evictions until it is done.
        Some(RefusalClass::Webhook { name, message }) => {
            later(5, Wait::new(format!("refused by webhook {name}: {message}")).uncertain())
        }
        Some(RefusalClass::Policy { name, message }) => {
            later(BLOCKED_RETRY.as_secs(), Wait::new(format!("blocked by {name}: {message}")).blocked())
        }
        Some(RefusalClass::Forbidden(rule)) => {
            later(BLOCKED_RETRY.as_secs(), Wait::new(format!("blocked: no permission to {rule}")).blocked())
        }
        Some(RefusalClass::Throttled) => {
            RefusalAction::PauseAll(retry_time(TICK), Wait::new("API server overloaded"))
        }
        Some(RefusalClass::Conflict) => later(0, Wait::new("conflict with a concurrent update")),
        _ => later(0, Wait::new(error.to_string())),
    }
}

/// Formats the log message for a refused eviction, including the retry delay if there is one.
pub(super) fn format_refusal(
    verb: &str,
    key: &PodKey,
    error: &Error,
    state: &EvictionState,
    now: Instant,
) -> String {
    let retry_note = match state {
        EvictionState::Backoff(until, _) | EvictionState::Waiting(Wait { retry_at: Some(until), .. }) => {
            format!(" (will retry after {}s)", until.saturating_duration_since(now).as_secs().max(1))
        }
        _ => String::new(),
    };
    let causes = error.causes.join(": ");
    let reason =
        if causes.is_empty() { error.message.clone() } else { format!("{} {causes}", error.message) };
    format!("error when {verb} pods/\"{}\" -n \"{}\"{retry_note}: {reason}", key.name, key.namespace)
}

/// Releases the in-flight reservation on `budget`, if there is one.
pub(super) fn release_budget(ledger: &mut Ledger, budget: Option<&BudgetKey>) {
    if let Some(budget) = budget {
        ledger.release(budget);
    }
}

/// Decides whether the pod can be evicted now. PDBs are ignored if eviction is disabled.
pub(super) fn decide_eviction(
    options: &DrainOptions,
    ledger: &Ledger,
    row: &PodRow,
    now: Instant,
) -> EvictionDecision {
    if options.disable_eviction { EvictionDecision::Now(None) } else { ledger.decide(row, now) }
}

/// Returns the state of a pod whose eviction a PDB refused.
///
/// If the eviction was counted against the PDB, the pod waits for a status change. Otherwise it is retried
/// after a delay.
pub(super) fn handle_budget_refusal(
    pod: &PodRow,
    error: &Error,
    sent: Option<&BudgetKey>,
    ledger: &mut Ledger,
    now: Instant,
) -> EvictionState {
    use RefusalClass::{BudgetBroken, BudgetExhausted, BudgetStale, MultipleBudgets};

    if error.refusal == Some(MultipleBudgets) {
        release_budget(ledger, sent);
        let names: Vec<String> =
            ledger.cluster.budgets_covering(pod).map(|budget| budget.key.to_string()).collect();
        let subject = match &names[..] {
            [] | [_] => "multiple PDBs cover the pod".to_owned(),
            many => format!("PDBs {} cover the same pod", many.join(" and ")),
        };
        let reason = format!("blocked: {subject}, which the API server does not support");
        return EvictionState::Waiting(ledger.back_off(&pod.key, Wait::new(reason).blocked(), now));
    }

    if let Some(budget) = sent {
        return EvictionState::Waiting(ledger.record_refusal(pod, budget, error, now));
    }

    let named = match &error.refusal {
        Some(BudgetExhausted { budget, .. } | BudgetStale { budget } | BudgetBroken { budget, .. }) => {
            budget.clone()
        }
        _ => None,
    };

    let wait = match named {
        Some(budget) => ledger.record_refusal(pod, &budget, error, now),
        None => Wait::new(error.message.clone()),
    };
    let until = wait.retry_at.unwrap_or(now + jittered(Duration::from_secs(5)));
    EvictionState::Backoff(until, wait)
}

/// Updates the ledger after an eviction request has completed, successfully or not.
pub(super) fn settle_budget(
    ledger: &mut Ledger,
    budget: Option<&BudgetKey>,
    response: &Result<Eviction, Error>,
    now: Instant,
) {
    match (response, budget) {
        (Ok(Eviction::Accepted), Some(budget)) => ledger.record_accepted(budget, now),
        (_, budget) => release_budget(ledger, budget),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(refusal: RefusalClass) -> Error {
        let mut error = Error::new(FailureKind::Refused, "evict", "shop/a", "no");
        error.refusal = Some(refusal);
        error
    }

    #[tokio::test(start_paused = true)]
    async fn maps_each_refusal_to_an_action() {
        let now = Instant::now();
        let full = refused(RefusalClass::BudgetExhausted {
            budget: None,
            desired_healthy: Some(2),
            current_healthy: Some(2),
        });
        assert_eq!(refusal_action(&full, 0, now), RefusalAction::WaitForBudget);
        assert_eq!(
            refusal_action(&refused(RefusalClass::BudgetStale { budget: None }), 0, now),
            RefusalAction::WaitForBudget
        );
        assert_eq!(refusal_action(&refused(RefusalClass::Replaced), 0, now), RefusalAction::AwaitRemoval);

        let later = |error: &Error, tries| match refusal_action(error, tries, now) {
            RefusalAction::RetryAt(at, wait) => (at - now, wait),
            other => panic!("{other:?}"),
        };

        assert_eq!(
            refusal_action(&refused(RefusalClass::MultipleBudgets), 0, now),
            RefusalAction::WaitForBudget
        );

        let webhook =
            refused(RefusalClass::Webhook { name: "deny.example".into(), message: "will be rolled".into() });
        for tries in [0, 9] {
            let (_, wait) = later(&webhook, tries);
            assert!(
                !wait.is_blocked()
                    && wait.reason.ends_with("refused by webhook deny.example: will be rolled"),
                "{wait:?}"
            );
        }

        let policy = refused(RefusalClass::Policy { name: "policy keep".into(), message: "ask us".into() });
        let (pause, wait) = later(&policy, 0);
        assert!(
            pause >= BLOCKED_RETRY && wait.is_blocked() && wait.reason == "blocked by policy keep: ask us",
            "{wait:?}"
        );
        assert!(!is_fatal(&policy), "it is about this pod alone");
        assert!(later(&refused(RefusalClass::NamespaceTerminating), 0).0 >= Duration::from_secs(5));
        assert!(later(&refused(RefusalClass::Conflict), 0).0 <= Duration::from_secs(2));

        let unreachable = Error::new(FailureKind::Unreachable, "evict", "shop/a", "connection refused");
        assert!(later(&unreachable, 0).1.reason.contains("connection refused"));
        assert!(!is_fatal(&unreachable) && !is_fatal(&full));
        let forbidden = refused(RefusalClass::Forbidden("create pods/eviction".into()));
        assert!(!is_fatal(&forbidden) && later(&forbidden, 0).1.is_blocked());
    }

    #[tokio::test(start_paused = true)]
    async fn honors_retry_after_up_to_the_limit() {
        let now = Instant::now();
        let delay_for = |seconds| {
            let error =
                Error { retry_after: Some(Duration::from_secs(seconds)), ..refused(RefusalClass::Throttled) };
            match refusal_action(&error, 0, now) {
                RefusalAction::PauseAll(at, _) => at - now,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(delay_for(7), Duration::from_secs(7));
        assert_eq!(delay_for(18_000), MAX_RETRY_AFTER);
    }
}
