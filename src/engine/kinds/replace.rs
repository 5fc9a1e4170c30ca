//! Plans the steps for replacing a lost node.

use super::{PlanInput, Request, locked, only_master};
use crate::domain::ids::NodeName;
use crate::domain::plan::Step;
use crate::engine::step;

/// Builds the steps that check and back up the cluster, remove the lost node, and wait for its replacement.
pub(super) fn steps(node: &NodeName, request: &Request, facts: &PlanInput) -> Vec<Step> {
    let (is_master, settings) = (facts.cluster.hosts_control_plane_or_etcd(node), &facts.settings);
    let timing = &settings.timing;
    let only_master = |step| only_master(node, is_master, step);
    let is_member = facts.cluster.etcd.as_ref().is_none_or(|etcd| etcd.is_host(node));
    vec![
        step::replace::plan_preflight(node, is_master, settings),
        locked(request.lock, step::lock::plan(node, settings)),
        only_master(step::backup::plan(Some(node), facts, false)),
        step::replace::plan_recheck(node, is_master, settings),
        only_master(step::replace::member::plan(node, settings)),
        step::replace::object::plan(node, settings),
        step::replace::machine::plan(node, facts),
        step::replace::join::plan(node, is_master && is_member, settings),
        step::verify::plan(node, is_master, timing),
        step::settle::plan(node, is_master, timing),
        locked(request.lock, step::lock::plan_return(node, settings)),
    ]
}
