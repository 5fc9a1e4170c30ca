//! Interprets the API server's response to an eviction by its code, reason and cause (see `eviction.go`).

use super::TICK;
use super::ledger::{EvictionTurn, LONGEST, Ledger, SLOW, Wait, jittered};
use super::pod_drain::EvictionState;
use crate::backend::error::{Error, RefusalClass};
use crate::backend::kube::Eviction;
use crate::domain::config::DrainOptions;
use crate::domain::ids::{BudgetKey, PodKey};
use crate::domain::pod::PodRow;
use crate::domain::report::FailureKind;
use crate::engine::job::pause;
use std::time::Duration;
use tokio::time::Instant;

/// The action to take after an eviction is refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AfterRefusal {
    /// Retry this pod at the given time.
    Later(Instant, Wait),
    /// Retry when the PDB's status allows it, or after a delay if the PDB is unknown.
    AtBudget,
    /// The pod with this UID no longer exists, so wait for the watch to report its removal.
    Going,
    /// The API server is shedding load, so send no requests until the given time.
    Quiet(Instant, Wait),
}

/// Returns whether the error ends the drain, because further evictions would fail too.
pub(super) fn is_final(error: &Error) -> bool {
    matches!(error.kind, FailureKind::Denied | FailureKind::Unauthorized | FailureKind::Identity)
        || matches!(error.refusal, Some(RefusalClass::Forbidden(_)))
}

/// Decides how to proceed after a refused eviction. `tries` is the number of earlier refusals.
pub(super) fn next(error: &Error, tries: u32, now: Instant) -> AfterRefusal {
    let after = |least: Duration| {
        let asked = error.retry_after.map(|wait| wait.min(LONGEST));
        now + asked.unwrap_or_else(|| pause(tries).max(jittered(least)))
    };
    let later = |least: u64, wait: Wait| AfterRefusal::Later(after(Duration::from_secs(least)), wait);
    match &error.refusal {
        Some(
            RefusalClass::BudgetFull { .. }
            | RefusalClass::BudgetStale { .. }
            | RefusalClass::BudgetBroken { .. }
            | RefusalClass::TwoBudgets,
        ) => AfterRefusal::AtBudget,
        Some(RefusalClass::Replaced) => AfterRefusal::Going,
        Some(RefusalClass::NamespaceTerminating) => later(5, Wait::new("its namespace is being deleted")),
        // An operator may have started to move the pod and denies evictions until it is done.
        Some(RefusalClass::Webhook { name, says }) => {
            later(5, Wait::new(format!("webhook {name} says: {says}")).unsure())
        }
        Some(RefusalClass::Policy { name, says }) => {
            later(SLOW.as_secs(), Wait::new(format!("blocked by {name}: {says}")).blocked())
        }
        Some(RefusalClass::Throttled) => {
            AfterRefusal::Quiet(after(TICK), Wait::new("the API server is overloaded"))
        }
        Some(RefusalClass::Conflict) => later(0, Wait::new("somebody changed it at the same moment")),
        _ => later(0, Wait::new(error.to_string())),
    }
}

/// Formats the log message for a refused eviction, including the retry delay if there is one.
pub(super) fn complaint(
    verb: &str,
    key: &PodKey,
    error: &Error,
    state: &EvictionState,
    now: Instant,
) -> String {
    let again = match state {
        EvictionState::Held(until, _) | EvictionState::Waiting(Wait { again: Some(until), .. }) => {
            format!(" (will retry after {}s)", until.saturating_duration_since(now).as_secs().max(1))
        }
        _ => String::new(),
    };
    let causes = error.causes.join(": ");
    let why = if causes.is_empty() { error.message.clone() } else { format!("{} {causes}", error.message) };
    format!("error when {verb} pods/\"{}\" -n \"{}\"{again}: {why}", key.name, key.namespace)
}

/// Releases the in-flight reservation on `budget`, if there is one.
pub(super) fn clear(ledger: &mut Ledger, budget: Option<&BudgetKey>) {
    if let Some(budget) = budget {
        ledger.cleared(budget);
    }
}

/// Decides whether the pod can be evicted now. PDBs are ignored if eviction is disabled.
pub(super) fn ask(options: &DrainOptions, ledger: &Ledger, row: &PodRow, now: Instant) -> EvictionTurn {
    if options.disable_eviction { EvictionTurn::Now(None) } else { ledger.turn(row, now) }
}

/// Returns the state of a pod whose eviction a PDB refused.
///
/// If the eviction was counted against the PDB, the pod waits for a status change. Otherwise it is retried after a
/// delay.
pub(super) fn at_budget(
    pod: &PodRow,
    error: &Error,
    sent: Option<&BudgetKey>,
    ledger: &mut Ledger,
    now: Instant,
) -> EvictionState {
    use RefusalClass::{BudgetBroken, BudgetFull, BudgetStale, TwoBudgets};
    if error.refusal == Some(TwoBudgets) {
        clear(ledger, sent);
        let names: Vec<String> =
            ledger.cluster.budgets_of(pod).map(|budget| budget.key.to_string()).collect();
        let who = match &names[..] {
            [] | [_] => "more than one budget covers the pod".to_owned(),
            many => format!("budgets {} cover the same pod", many.join(" and ")),
        };
        let why = format!("blocked: {who}, which the API server does not support");
        return EvictionState::Waiting(ledger.hold_back(&pod.key, Wait::new(why).blocked(), now));
    }
    if let Some(budget) = sent {
        return EvictionState::Waiting(ledger.refused(pod, budget, error, now));
    }
    let named = match &error.refusal {
        Some(BudgetFull { budget, .. } | BudgetStale { budget } | BudgetBroken { budget, .. }) => {
            budget.clone()
        }
        _ => None,
    };
    let wait = match named {
        Some(budget) => ledger.refused(pod, &budget, error, now),
        None => Wait::new(error.message.clone()),
    };
    let until = wait.again.unwrap_or(now + jittered(Duration::from_secs(5)));
    EvictionState::Held(until, wait)
}

/// Updates the ledger after an eviction request has completed, successfully or not.
pub(super) fn settle(
    ledger: &mut Ledger,
    budget: Option<&BudgetKey>,
    answer: &Result<Eviction, Error>,
    now: Instant,
) {
    match (answer, budget) {
        (Ok(Eviction::Accepted), Some(budget)) => ledger.accepted(budget, now),
        (_, budget) => clear(ledger, budget),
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
    async fn each_refusal_has_its_own_consequence() {
        let now = Instant::now();
        let full = refused(RefusalClass::BudgetFull { budget: None, needs: Some(2), has: Some(2) });
        assert_eq!(next(&full, 0, now), AfterRefusal::AtBudget);
        assert_eq!(
            next(&refused(RefusalClass::BudgetStale { budget: None }), 0, now),
            AfterRefusal::AtBudget
        );
        assert_eq!(next(&refused(RefusalClass::Replaced), 0, now), AfterRefusal::Going);
        let later = |error: &Error, tries| match next(error, tries, now) {
            AfterRefusal::Later(at, wait) => (at - now, wait),
            other => panic!("{other:?}"),
        };
        assert_eq!(next(&refused(RefusalClass::TwoBudgets), 0, now), AfterRefusal::AtBudget);
        let webhook =
            refused(RefusalClass::Webhook { name: "deny.example".into(), says: "will be rolled".into() });
        for tries in [0, 9] {
            let (_, wait) = later(&webhook, tries);
            assert!(!wait.is_blocked() && wait.why.ends_with("says: will be rolled"), "{wait:?}");
        }
        let policy = refused(RefusalClass::Policy { name: "policy keep".into(), says: "ask us".into() });
        let (pause, wait) = later(&policy, 0);
        assert!(
            pause >= SLOW && wait.is_blocked() && wait.why == "blocked by policy keep: ask us",
            "{wait:?}"
        );
        assert!(!is_final(&policy), "it is about this pod alone");
        assert!(later(&refused(RefusalClass::NamespaceTerminating), 0).0 >= Duration::from_secs(5));
        assert!(later(&refused(RefusalClass::Conflict), 0).0 <= Duration::from_secs(2));
        let away = Error::new(FailureKind::Unreachable, "evict", "shop/a", "connection refused");
        assert!(later(&away, 0).1.why.contains("connection refused"));
        assert!(!is_final(&away) && !is_final(&full));
        assert!(is_final(&refused(RefusalClass::Forbidden("create pods/eviction".into()))));
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_server_asks_for_is_waited_for_within_reason() {
        let now = Instant::now();
        let asked = |seconds| {
            let error =
                Error { retry_after: Some(Duration::from_secs(seconds)), ..refused(RefusalClass::Throttled) };
            match next(&error, 0, now) {
                AfterRefusal::Quiet(at, _) => at - now,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(asked(7), Duration::from_secs(7));
        assert_eq!(asked(18_000), LONGEST);
    }
}
