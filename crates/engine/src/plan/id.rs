//! Names runs.

use pitstop_backend::clock::now;
use pitstop_domain::{Kind, Plan, RunId};

/// Generates a run ID of the form `KIND-NODE-YYYYMMDDTHHMMSS-xxxx`.
pub fn run_id(plan: &Plan) -> RunId {
    let time = jiff::Timestamp::from_millisecond(now().0)
        .map_or_else(|_| "0".to_owned(), |at| at.strftime("%Y%m%dT%H%M%S").to_string());
    RunId(format!("{}{time}-{:04x}", run_id_prefix(plan), pitstop_backend::entropy::random::<u16>()))
}

/// Returns the `KIND-NODE-` part of the ID of a run with this plan.
pub(crate) fn run_id_prefix(plan: &Plan) -> String {
    let object = match (&plan.resolve, plan.nodes.first()) {
        // The first node changes once the nodes are selected.
        _ if plan.kind == Kind::Roll && plan.roll.as_ref().is_some_and(|roll| roll.options.if_needed) => {
            "if-needed".to_owned().into()
        }
        (Some(resolution), _) => resolution.budget.name.clone(),
        (None, Some(node)) => node.0.clone(),
        (None, None) if plan.kind == Kind::Move => "cluster".to_owned().into(),
        (None, None) => "etcd".to_owned().into(),
    };
    format!("{}-{object}-", plan.kind)
}
