//! Explains why an argument names no node.

use super::NodeRow;
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::base::typo::did_you_mean;

/// Builds the failure for an unknown node name, with a hint about the likely mistake.
pub fn unknown_node(input: &NodeName, nodes: &Table<NodeRow>) -> Failure {
    let name = input.as_str();
    if name.trim().is_empty() {
        return Failure::new(FailureKind::NotFound, "node name is empty")
            .with_hint("check for an unset shell variable");
    }

    let failure = Failure::new(FailureKind::NotFound, format!("node {name} not found"));
    let hint = if name.contains([',', ' ']) {
        let names: Vec<&str> = name.split([',', ' ']).filter(|name| !name.is_empty()).collect();
        Some(format!("separate names with spaces and do not quote them: {}", names.join(" ")))
    } else if name.contains(['*', '?', '[']) {
        Some("wildcards are not supported; select nodes by label with -l SELECTOR".to_owned())
    } else if let Some((kind, _)) = name.split_once('/').filter(|(kind, _)| !kind.is_empty()) {
        Some(format!("resource type {kind} is not supported; use NAME or node/NAME"))
    } else if let Some(row) = nodes.values().find(|row| row.matches_host(name)) {
        Some(format!("{name} is an address of {}", row.name))
    } else {
        did_you_mean(name, nodes.values().map(|row| row.name.as_str()))
    };
    Failure { hint, ..failure }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node::sample;

    #[test]
    fn unknown_node_hint_explains_mistake() {
        let row = NodeRow { address: Some("192.0.2.7".to_owned()), ..sample() };
        let nodes: Table<NodeRow> = [row].into_iter().collect();
        for (input, hint) in [
            ("worker1", "did you mean worker-1?"),
            ("worker-1,worker-2", "do not quote them: worker-1 worker-2"),
            ("worker-*", "-l SELECTOR"),
            ("192.0.2.7", "192.0.2.7 is an address of worker-1"),
            ("pod/web", "use NAME or node/NAME"),
            ("", "check for an unset shell variable"),
        ] {
            let failure = unknown_node(&input.into(), &nodes);
            assert!(
                failure.hint.as_deref().is_some_and(|actual| actual.contains(hint)),
                "{input}: {failure}"
            );
        }
        assert_eq!(unknown_node(&"nosuch".into(), &nodes).hint, None);
    }
}
