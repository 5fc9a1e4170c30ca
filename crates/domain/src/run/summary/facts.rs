//! The entries about the run itself: its checks, its safeguards and its duration.

use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, pluralize};
use crate::health::gate::{Gate, GateId, Verdict, check_label};
use std::collections::BTreeMap;

const MAX_NAMED_NODES: usize = 4;
const MAX_NAMED_OBJECTS: usize = 2;

/// Names a list of nodes, or counts them if there are many.
pub fn name_nodes(nodes: &[NodeName]) -> String {
    if nodes.len() > MAX_NAMED_NODES {
        return pluralize(nodes.len(), "node");
    }
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

/// Describes the accepted checks. Unless `is_verbose`, those of one finding and one reason share a line, and
/// kept answers are left to their own row.
pub fn describe_accepted<'a>(gates: impl IntoIterator<Item = &'a Gate>, is_verbose: bool) -> Vec<String> {
    let mut groups: BTreeMap<(GateId, &String), Vec<&Gate>> = BTreeMap::new();
    for gate in gates.into_iter().filter(|gate| is_verbose || !gate.has_kept_answer) {
        if let Verdict::Accepted(reason) = &gate.verdict {
            let name = if is_verbose { gate.name.clone() } else { gate.name.general() };
            groups.entry((name, reason)).or_default().push(gate);
        }
    }

    let describe = |((name, reason), gates): (&(GateId, &String), &Vec<&Gate>)| match gates[..] {
        [only] => format!("{} ({reason}): {}", check_label(&only.name), only.evidence),
        _ => {
            let objects = gates.iter().map(|gate| gate.name.as_str().rsplit(':').next().unwrap_or_default());
            format!("{} ({reason}) for {}", check_label(name), abbreviate(objects, MAX_NAMED_OBJECTS))
        }
    };
    groups.iter().map(describe).collect()
}
