//! The `query` run, with which the console checks through host pods which hosts need a reboot.

use super::{DEFAULT_RULES, KindRules, NodeScope};
use crate::run::access;

/// The rules for `query`.
pub(super) static RULES: KindRules = KindRules {
    name: "query",
    prompt: "Check for pending reboots on",
    verb: "check",
    done: "checked",
    consequence: "Runs a privileged pod on each node for a few seconds; changes nothing on the hosts",
    nodes: NodeScope::Several,
    access_rules: &[access::NODE],
    respects_windows: false,
    uses_hosts: true,
    ..DEFAULT_RULES
};
