//! Plans the steps for replacing a lost node.

use super::{PlanInput, control_plane_only, if_locking};
use crate::step;
use pitstop_domain::{NodeName, Request, Step};

/// Builds the steps that check and back up the cluster, remove the lost node, and wait for its replacement.
pub(super) fn steps(node: &NodeName, request: &Request, input: &PlanInput) -> Vec<Step> {
    let is_control_plane = input.cluster.hosts_control_plane_or_etcd(node);
    let settings = &input.settings;
    let timing = &settings.timing;
    let if_control_plane = |step| control_plane_only(node, is_control_plane, step);
    let is_member = input.cluster.etcd.as_ref().is_none_or(|etcd| etcd.has_member_on(node));
    vec![
        step::repair::replace::plan_preflight(node, is_control_plane, settings),
        if_locking(request.lock, step::node::lock::plan(node, settings)),
        if_control_plane(step::etcd::backup::plan(Some(node), input, false)),
        step::repair::replace::plan_recheck(node, is_control_plane, settings),
        if_control_plane(step::repair::replace::member::plan(node, settings)),
        step::repair::replace::object::plan(node, settings),
        step::repair::replace::machine::plan(node, input),
        step::repair::replace::join::plan(node, is_control_plane && is_member, settings),
        step::service::verify::plan(node, is_control_plane, timing),
        step::checks::settle::plan(node, is_control_plane, timing),
        if_locking(request.lock, step::node::lock::plan_release(node, settings)),
    ]
}
