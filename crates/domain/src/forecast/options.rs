//! The options of a drain.

use super::pod_wait::PodWait;
use crate::base::command::Argument;
use crate::base::shell::quote;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default of `--timeout`.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_mins(30);

/// Options for a drain, mostly equivalent to the flags of `kubectl drain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainOptions {
    /// Leave DaemonSet pods on the node (`--ignore-daemonsets`).
    pub ignore_daemonsets: bool,
    /// Evict pods even if they lose `emptyDir` data (`--delete-emptydir-data`).
    pub delete_emptydir_data: bool,
    /// Evict pods that no controller will recreate (`--force`).
    pub force: bool,
    /// The termination grace period in seconds, or -1 to use the pod's own (`--grace-period`).
    pub grace_period: i64,
    /// The timeout for draining one node, or zero for none (`--timeout`). Unlike in kubectl, it defaults to
    /// 30 minutes so that a drain cannot hang unnoticed.
    #[serde(rename = "timeout_seconds", alias = "timeout", with = "crate::base::time::seconds")]
    pub timeout: Duration,
    /// An unparsed label selector that limits the drain to matching pods (`--pod-selector`).
    pub pod_selector: String,
    /// Delete pods instead of evicting them, bypassing PDBs (`--disable-eviction`).
    pub disable_eviction: bool,
    /// Do not wait for pods that have been terminating for longer than this. Zero waits for all pods
    /// (`--skip-wait-for-delete-timeout`).
    #[serde(rename = "skip_wait_for_delete_seconds", alias = "skip_wait_for_delete")]
    #[serde(with = "crate::base::time::seconds")]
    pub skip_wait_for_delete: Duration,
    /// Reboot a worker without draining it (`--no-drain`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip: bool,
    /// The number of nodes to drain concurrently (`--parallel`).
    #[serde(default = "one")]
    pub parallel: usize,
    /// The pods to wait for before evicting any (`--wait-for-pods`).
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "wait_for_pods")]
    pub wait: Option<PodWait>,
    /// Exclude a node that stays drained from external load balancers (`--exclude-from-load-balancers`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclude_from_load_balancers: bool,
    /// End the drain of a single node only when the replacements are Ready (`--wait`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_replacements: bool,
    /// Start a successor before evicting a pod that its workload cannot spare (`--surge`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub surge: bool,
    /// Why the node is taken out of service, which its cordon records (`--reason`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

fn one() -> usize {
    1
}

impl DrainOptions {
    /// Formats the options as command-line flags, each preceded by a space. Omits `--parallel`.
    pub fn flags(&self) -> String {
        let exclude = if self.exclude_from_load_balancers { " --exclude-from-load-balancers" } else { "" };
        let wait = if self.wait_for_replacements { " --wait" } else { "" };
        let surge = if self.surge { " --surge" } else { "" };
        let reason = crate::base::text::prefixed(" --reason=", self.reason.as_deref().map(quote));

        // An explicit timeout shortens the default wait, so the default one is left out.
        let timeout = Some(self.timeout).filter(|timeout| *timeout != DEFAULT_TIMEOUT);
        let shared = Self { timeout: timeout.unwrap_or_default(), ..self.clone() }.kubectl_flags();
        let unlimited = if self.timeout.is_zero() { " --timeout=0" } else { "" };
        let pod_wait: String = self.wait_args(timeout).iter().map(|arg| format!(" {}", quote(arg))).collect();
        format!("{shared}{unlimited}{exclude}{wait}{surge}{reason}{pod_wait}")
    }

    /// Like `flags`, but without those that kubectl does not have.
    pub fn kubectl_flags(&self) -> String {
        let timeout = self.timeout;
        let skip_wait = self.skip_wait_for_delete;
        let flags = [
            (self.ignore_daemonsets, " --ignore-daemonsets"),
            (self.delete_emptydir_data, " --delete-emptydir-data"),
            (self.force, " --force"),
            (self.disable_eviction, " --disable-eviction"),
            (self.skip, " --no-drain"),
            (self.grace_period >= 0, &format!(" --grace-period={}", self.grace_period)),
            (!timeout.is_zero(), &format!(" --timeout={}s", timeout.as_secs())),
            (!self.pod_selector.is_empty(), &format!(" --pod-selector={}", quote(&self.pod_selector))),
            (!skip_wait.is_zero(), &format!(" --skip-wait-for-delete-timeout={}", skip_wait.as_secs())),
        ];
        flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect()
    }
}

impl Default for DrainOptions {
    fn default() -> Self {
        Self {
            ignore_daemonsets: true,
            delete_emptydir_data: false,
            force: false,
            grace_period: -1,
            timeout: DEFAULT_TIMEOUT,
            pod_selector: String::new(),
            disable_eviction: false,
            skip_wait_for_delete: Duration::ZERO,
            skip: false,
            parallel: 1,
            wait: None,
            exclude_from_load_balancers: false,
            wait_for_replacements: false,
            surge: false,
            reason: None,
        }
    }
}

impl From<&DrainOptions> for Argument {
    fn from(options: &DrainOptions) -> Self {
        Self::Options(options.kubectl_flags().trim_start().to_owned())
    }
}
