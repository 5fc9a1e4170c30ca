//! Identifies the pods that lose work when they are evicted, and those that a run waits for
//! (`--wait-for-pods`).

use super::finishing_wait::FinishingWait;
use super::options::DrainOptions;
use super::pod_class::{PodClass, classify};
use crate::base::selector;
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::pod::PodRow;
use crate::cluster::state::Pods;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The selector that stands for all pods that run to completion or are marked do-not-disrupt.
pub const AUTO: &str = "auto";

/// The selector that turns off the default wait.
pub const NONE: &str = "none";

/// The default of `--wait-for-pods-timeout`.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_hours(1);

/// The pods to wait for between the cordon and the evictions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodWait {
    /// Unparsed label selectors, [`AUTO`] or [`NONE`]. A pod must match at least one.
    pub selectors: Vec<String>,
    /// The timeout for each node, or zero for none.
    #[serde(rename = "timeout_seconds", with = "crate::base::time::seconds")]
    pub timeout: Duration,
}

impl PodWait {
    /// Waits for the pods that [`AUTO`] selects, with the default timeout.
    pub fn auto() -> Self {
        Self { selectors: vec![AUTO.to_owned()], timeout: DEFAULT_TIMEOUT }
    }

    /// Returns an error message if a selector is empty or invalid.
    pub fn validate(&self) -> Result<(), String> {
        for text in &self.selectors {
            let parsed = if text.trim().is_empty() {
                Err(format!("must be a label selector, {AUTO} or {NONE}"))
            } else {
                selector::parse(text)
            };
            parsed.map_err(|error| format!("invalid --wait-for-pods {text:?}: {error}"))?;
        }
        Ok(())
    }

    /// Returns `true` if `pod` is selected and has not ended. DaemonSet and static pods never end, so they
    /// are ignored.
    pub fn awaits(&self, pod: &PodRow, now: Stamp) -> bool {
        let is_selected = |text: &String| match text.as_str() {
            AUTO => pod.runs_to_completion() || pod.disruption_marker(now).is_some(),
            NONE => false,
            text => selector::parse(text).is_ok_and(|selector| selector.matches(&pod.labels)),
        };
        pod.is_active() && pod.needs_eviction() && self.selectors.iter().any(is_selected)
    }

    /// Describes the wait, such as `up to 30m for pods that match app=ci`.
    pub fn describe(&self) -> String {
        let describe = |text: &String| match text.as_str() {
            AUTO => "run to completion or are marked do-not-disrupt".to_owned(),
            text => format!("match {text}"),
        };
        let pods: Vec<String> = self.selectors.iter().filter(|text| *text != NONE).map(describe).collect();
        format!("{} for pods that {}", self.describe_timeout(), pods.join(", or "))
    }

    /// Describes the timeout, such as `up to 30m`.
    pub fn describe_timeout(&self) -> String {
        if self.timeout.is_zero() {
            "indefinitely".to_owned()
        } else {
            format!("up to {}", format_duration(self.timeout))
        }
    }

    /// Returns the timeout that applies without `--wait-for-pods-timeout`. A script that passes `--timeout` does not
    /// expect a longer wait, unless it has selected pods to wait for.
    pub fn implied_timeout(selectors: &[String], drain_timeout: Option<Duration>) -> Duration {
        match drain_timeout {
            Some(timeout) if selectors.is_empty() && !timeout.is_zero() => timeout.min(DEFAULT_TIMEOUT),
            Some(_) | None => DEFAULT_TIMEOUT,
        }
    }
}

impl DrainOptions {
    /// Returns the wait for the pods that `--wait-for-pods` selects, if it selects any.
    pub fn selected_wait(&self) -> Option<&PodWait> {
        self.wait.as_ref().filter(|wait| wait.selectors.iter().any(|text| text != NONE))
    }

    /// Returns the arguments of the wait, unquoted. `drain_timeout` is the `--timeout` beside them.
    pub fn wait_args(&self, drain_timeout: Option<Duration>) -> Vec<String> {
        let selectors = self.wait.as_ref().map_or(&[][..], |wait| &wait.selectors);
        let mut args: Vec<String> = selectors.iter().map(|text| format!("--wait-for-pods={text}")).collect();
        if self.wait_timeout() != PodWait::implied_timeout(selectors, drain_timeout) {
            args.push(format!("--wait-for-pods-timeout={}s", self.wait_timeout().as_secs()));
        }
        args
    }

    /// Returns whether the run waits for marked work, as it does unless `--wait-for-pods` is [`NONE`].
    pub fn awaits_marked_work(&self) -> bool {
        self.wait.as_ref().is_none_or(|wait| wait.selectors.iter().all(|text| text != NONE))
    }

    /// Returns the timeout of the wait for pods, which is zero if there is none.
    pub fn wait_timeout(&self) -> Duration {
        self.wait.as_ref().map_or(DEFAULT_TIMEOUT, |wait| wait.timeout)
    }

    /// Describes that timeout, as in `up to 60m`.
    pub fn describe_wait_timeout(&self) -> String {
        PodWait { timeout: self.wait_timeout(), ..PodWait::auto() }.describe_timeout()
    }

    /// Returns whether the run waits for `pod` by default: it has work in progress, and asks not to be disrupted.
    pub fn awaits_marked_pod(&self, pod: &PodRow, now: Stamp) -> bool {
        if pod.disruption_marker(now).is_none() || !pod.runs_to_completion() {
            return false;
        }
        let is_own = matches!(pod.labels.get("app.kubernetes.io/name"), Some("pitstop" | "pitstop-watchdog"));
        let is_evicted =
            selector::parse(&self.pod_selector).is_ok_and(|selector| selector.matches(&pod.labels));
        let is_working = pod.is_active() && pod.needs_eviction() && pod.container_error().is_none();
        is_working && is_evicted && !is_own && self.awaits_marked_work()
    }

    /// Returns `true` if the run waits for `pod` and the pod is expected to finish, so that it needs no
    /// eviction.
    pub fn expects_completion(&self, pod: &PodRow, now: Stamp) -> bool {
        // A marker that expires ends the wait whether or not the pod has finished.
        (self.awaits_marked_pod(pod, now) && pod.marker_expiry().is_none())
            || (pod.runs_to_completion() && self.wait.as_ref().is_some_and(|wait| wait.awaits(pod, now)))
    }

    /// Returns these options for a time after the waits.
    #[must_use]
    pub fn without_waits(&self) -> Self {
        let wait = PodWait { selectors: vec![NONE.to_owned()], timeout: DEFAULT_TIMEOUT };
        Self { wait: Some(wait), ..self.clone() }
    }
}

/// Like [`classify`], but for a time before the wait. A pod that will have finished is neither evicted nor
/// refused.
pub(crate) fn classify_before_wait(
    pod: &PodRow,
    options: &DrainOptions,
    daemonset_exists: bool,
    now: Stamp,
) -> PodClass {
    match classify(pod, options, daemonset_exists, now) {
        PodClass::Evict | PodClass::Refuse(_) if options.expects_completion(pod, now) => PodClass::Awaited,
        class => class,
    }
}

/// Returns the warning for evicting a pod that runs to completion, is marked do-not-disrupt or is waited for.
pub(crate) fn warning(pod: &PodRow, pods: &Pods, options: &DrainOptions, now: Stamp) -> Option<String> {
    if let Some(expiry) = pod.marker_expiry().filter(|_| options.awaits_marked_pod(pod, now)) {
        let remaining = format_duration(expiry.since(now));
        return Some(format!(
            "is marked do-not-disrupt for another {remaining}, and loses its work if it still runs then"
        ));
    }
    if let Some(wait) = options.wait.as_ref().filter(|wait| wait.awaits(pod, now)) {
        let timeout = wait.describe_timeout();
        return Some(format!(
            "does not run to completion, but the run waits {timeout} for it (--wait-for-pods)"
        ));
    }

    let lost = "runs to completion and loses its work if evicted";
    let reason = match (pod.runs_to_completion(), pod.disruption_marker(now)) {
        (true, None) => lost.to_owned(),
        (true, Some(marker)) => format!("{lost}, and is marked {marker}"),
        (false, Some(marker)) => format!("is marked {marker}, which does not prevent this eviction"),
        (false, None) => return None,
    };
    if !PodWait::auto().awaits(pod, now) {
        return None;
    }
    if !pod.runs_to_completion() {
        return Some(reason);
    }

    let neighbors = pod.node.iter().flat_map(|node| pods.on_node(node)).map(|other| &**other);
    Some(reason + &prefixed("; to wait for it, add ", FinishingWait::find(neighbors, now)))
}
