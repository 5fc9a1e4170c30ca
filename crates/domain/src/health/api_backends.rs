//! Compares the API servers behind the kubeconfig's endpoint with those at the start of a run.

use super::gate::{Gate, GateId, Verdict};
use crate::base::ids::NodeName;
use crate::base::offender::Offender;
use crate::base::text::join;
use crate::base::time::Stamp;
use std::collections::BTreeSet;

/// Judges whether the endpoint outlasts `node`. `now` is `None` if its backends could not be seen.
///
/// Returns `None` unless it had several. A virtual IP always shows one, and moves when that goes down.
pub fn judge_backends(
    before: &BTreeSet<NodeName>,
    now: Option<&BTreeSet<NodeName>>,
    node: &NodeName,
    at: Stamp,
) -> Option<Gate> {
    if before.len() < 2 {
        return None;
    }
    let id = GateId::ApiBackends;
    let accept = format!("add --accept {id}=\"REASON\"");
    let Some(now) = now else {
        let evidence = format!(
            "the backends of the API endpoint can no longer be seen; check the load balancer, or {accept}"
        );
        return Some(id.gate(Verdict::Unknown, evidence, at));
    };
    if now.iter().any(|backend| backend != node) {
        return Some(id.gate(Verdict::Passed, format!("{} respond", join(now, ", ")), at));
    }

    let lost = join(before.difference(now), ", ");
    let problem = format!("is the last that responds through the API endpoint, which has lost {lost}");
    let hint = format!("check the load balancer's backends and the firewall of {lost}, or {accept}");
    let offender = Offender::new("ApiBackend", node.as_str(), problem).hint(hint).on_node(Some(node));
    Some(id.failed(vec![offender], at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_of_several_backends_must_stay() {
        let set = |names: &str| names.split_whitespace().map(NodeName::from).collect::<BTreeSet<_>>();
        for (before, now, expected) in [
            ("a b c", Some("c"), Some(Verdict::Failed)),
            ("a b c", None, Some(Verdict::Unknown)),
            ("a b c", Some("b c"), Some(Verdict::Passed)),
            ("a b c", Some("a"), Some(Verdict::Passed)),
            ("a", Some("c"), None),
            ("", None, None),
        ] {
            let gate = judge_backends(&set(before), now.map(set).as_ref(), &"c".into(), Stamp(0));
            assert_eq!(gate.map(|gate| gate.verdict), expected, "{before} {now:?}");
        }
    }
}
