//! Drain flags, named after those of `kubectl drain`, and their validation.

use crate::domain::base::selector;
use crate::domain::forecast::options;
use crate::domain::forecast::pod_wait::{self, PodWait};
use crate::domain::{DrainOptions, Failure, FailureKind};
use clap::{ArgAction, Args, ValueEnum};
use std::time::Duration;

/// Flags that control how pods are evicted.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(next_help_heading = "Drain options")]
pub struct DrainFlags {
    /// Ignore DaemonSet-managed pods
    #[arg(long, action = ArgAction::Set, default_value_t = true, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = super::parse::parse_bool)]
    pub ignore_daemonsets: bool,
    /// Erase all emptyDir volumes; scratch space is erased without it
    #[arg(long)]
    pub delete_emptydir_data: bool,
    /// Evict pods that have no controller; they will not be recreated
    #[arg(long)]
    pub force: bool,
    /// Grace period for each pod in seconds; -1 uses the pod's own
    #[arg(long, default_value_t = -1, value_name = "SECONDS", allow_negative_numbers = true)]
    pub grace_period: i64,
    /// Timeout for draining one node; 0 disables it [default: 30m]
    #[arg(long, value_name = "DURATION", value_parser = super::parse_timeout, allow_hyphen_values = true)]
    pub timeout: Option<Duration>,
    /// Evict only pods that match this label selector
    #[arg(long, default_value = "", hide_default_value = true, value_name = "SELECTOR")]
    pub pod_selector: String,
    /// Delete pods instead of evicting them, bypassing all PodDisruptionBudgets
    #[arg(long)]
    pub disable_eviction: bool,
    /// Do not wait for pods deleted more than this many seconds ago; 0 waits for all
    #[arg(long, default_value_t = 0, value_name = "SECONDS", allow_negative_numbers = true)]
    pub skip_wait_for_delete_timeout: i64,
    /// Ignored; lists are always fetched in pages of 500
    #[arg(long, value_name = "N", hide = true)]
    pub chunk_size: Option<i64>,
    /// After the cordon, also wait for matching pods to finish; "auto" selects run-to-completion and
    /// do-not-disrupt pods; "none" turns off the default wait for marked work; repeatable
    #[arg(long, value_name = "SELECTOR")]
    pub wait_for_pods: Vec<String>,
    /// Stop without evicting if those pods are still running after this time; 0 disables it [default: 1h,
    /// or a shorter --timeout if no pods are selected]
    #[arg(long, value_name = "DURATION", value_parser = super::parse_timeout, allow_hyphen_values = true)]
    pub wait_for_pods_timeout: Option<Duration>,
    /// When rebooting one worker or a cluster's only node, skip the drain; its pods stop with the node
    #[arg(long)]
    pub no_drain: bool,
    /// Drain up to N nodes at once; all stay cordoned [alias: --max-unavailable]
    #[arg(long, default_value_t = 1, value_name = "N", allow_negative_numbers = true)]
    pub parallel: i64,
    /// Remove a node that stays drained from external load balancers first; only pitstop uncordon returns it
    /// to them
    #[arg(long)]
    pub exclude_from_load_balancers: bool,
    /// Also wait until replacement pods are Ready or unschedulable; implied for several nodes
    #[arg(long)]
    pub wait: bool,
    /// Start a successor, by scaling up or a restart, before evicting a pod with no spare
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = super::parse::parse_bool)]
    pub surge: Option<bool>,
    /// Why the node is cordoned; recorded on the node
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    pub reason: Option<String>,
}

/// The value of `--dry-run`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Apply the changes
    #[default]
    #[value(aliases = super::parse::FALSE)]
    None,
    /// Show the plan
    #[value(aliases = super::parse::TRUE)]
    Client,
    /// Same as client; the plan is always based on live server state
    Server,
}

const MAX_REASON_LENGTH: usize = 200;

/// Parses the text of `--reason`, which anyone who can read the node will see.
fn parse_reason(text: &str) -> Result<String, String> {
    let reason = crate::domain::base::text::sanitize(text).trim().to_owned();
    if reason.is_empty() || reason.chars().count() > MAX_REASON_LENGTH {
        return Err(format!("must have 1 to {MAX_REASON_LENGTH} characters"));
    }
    Ok(crate::domain::base::secret::redact(&reason))
}

fn usage_error(message: String) -> Failure {
    Failure::new(FailureKind::Local, message)
}

impl Default for DrainFlags {
    fn default() -> Self {
        let defaults = DrainOptions::default();
        Self {
            ignore_daemonsets: defaults.ignore_daemonsets,
            delete_emptydir_data: false,
            force: false,
            grace_period: defaults.grace_period,
            timeout: None,
            pod_selector: String::new(),
            disable_eviction: false,
            skip_wait_for_delete_timeout: 0,
            chunk_size: None,
            wait_for_pods: Vec::new(),
            wait_for_pods_timeout: None,
            no_drain: false,
            parallel: 1,
            exclude_from_load_balancers: false,
            wait: false,
            surge: None,
            reason: None,
        }
    }
}

impl DrainFlags {
    /// Validates the flags and converts them to `DrainOptions`.
    ///
    /// # Errors
    /// Fails if a number is out of range or the pod selector is invalid.
    pub fn options(&self) -> Result<DrainOptions, Failure> {
        if self.grace_period < -1 {
            let message =
                format!("invalid --grace-period {}: must be a number of seconds", self.grace_period);
            return Err(usage_error(message).with_hint("use -1 for each pod's own grace period"));
        }

        let skip = u64::try_from(self.skip_wait_for_delete_timeout).map_err(|_| {
            let value = self.skip_wait_for_delete_timeout;
            usage_error(format!(
                "invalid --skip-wait-for-delete-timeout {value}: must be a number of seconds"
            ))
        })?;

        let parallel = usize::try_from(self.parallel).ok().filter(|count| *count > 0).ok_or_else(|| {
            usage_error(format!("invalid --parallel {}: must be at least 1", self.parallel))
        })?;
        selector::parse(&self.pod_selector).map_err(|error| {
            usage_error(format!("invalid --pod-selector {:?}: {error}", self.pod_selector))
        })?;

        if self.no_drain && self.surge == Some(true) {
            return Err(usage_error("--surge has no effect with --no-drain".to_owned()));
        }

        let implied = PodWait::implied_timeout(&self.wait_for_pods, self.timeout);
        let wait = PodWait {
            selectors: self.wait_for_pods.clone(),
            timeout: self.wait_for_pods_timeout.unwrap_or(implied),
        };
        wait.validate().map_err(usage_error)?;
        if wait.timeout > Duration::from_hours(365 * 24) {
            let message = "invalid --wait-for-pods-timeout: must be at most one year".to_owned();
            return Err(usage_error(message).with_hint("use 0 to wait indefinitely"));
        }

        Ok(DrainOptions {
            ignore_daemonsets: self.ignore_daemonsets,
            delete_emptydir_data: self.delete_emptydir_data,
            force: self.force,
            grace_period: self.grace_period,
            timeout: self.timeout.unwrap_or(options::DEFAULT_TIMEOUT),
            pod_selector: self.pod_selector.clone(),
            disable_eviction: self.disable_eviction,
            skip_wait_for_delete: Duration::from_secs(skip),
            skip: self.no_drain,
            parallel,
            exclude_from_load_balancers: self.exclude_from_load_balancers,
            wait_for_replacements: self.wait,
            surge: self.surge == Some(true),
            reason: self.reason.clone(),
            wait: (!wait.selectors.is_empty() || wait.timeout != pod_wait::DEFAULT_TIMEOUT).then_some(wait),
        })
    }
}
