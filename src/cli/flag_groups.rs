//! The groups of flags that several commands take.

/// The long names of flags that belong together.
pub(crate) type Group = &'static [&'static str];

pub(crate) const SELECTOR: Group = &["selector"];

pub(crate) const LOCK: Group = &["adopt-lock", "unlocked"];

pub(crate) const ACCEPT: Group = &["accept"];

pub(crate) const INTERVALS: Group = &["control-plane-interval", "node-interval"];

pub(crate) const EVICTION: Group = &[
    "ignore-daemonsets",
    "delete-emptydir-data",
    "force",
    "grace-period",
    "timeout",
    "pod-selector",
    "skip-wait-for-delete-timeout",
    "chunk-size",
];

pub(crate) const DRAIN: Group =
    &["disable-eviction", "wait-for-pods", "wait-for-pods-timeout", "surge", "reason"];

pub(crate) const PATCH: Group = &["patch-command", "patch-timeout"];

pub(crate) const DETACH: Group = &["detach", "cronjob", "detach-timeout"];

pub(crate) const OUTAGE: Group = &["accept-outage"];

pub(crate) const ROLL: Group =
    &["all", "max-unavailable", "canary", "no-canary", "canary-pause", "keep-going", "approve-control-plane"];

pub(crate) const LOAD_BALANCERS: &str = "exclude-from-load-balancers";
