//! Prints the PDBs that block drains, for `pitstop resolve` without a PDB.

use super::text::{width, wrap_command, wrap_labeled};
use super::{Format, print_json, print_line};
use crate::cmd;
use crate::domain::base::text::prefixed;
use crate::domain::remedy::Block;
use crate::domain::{Failure, NodeName};
use serde::Serialize;

#[derive(Serialize)]
struct BlocksJson<'a> {
    context: &'a str,
    blocks: &'a [Block],
}

/// Prints each block with the command that shows its remedies. The user has specified `namespace` and `node`.
pub(crate) fn print(
    context: &str,
    namespace: Option<&str>,
    node: Option<&NodeName>,
    blocks: &[Block],
    format: Format,
) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&BlocksJson { context, blocks });
    }
    if blocks.is_empty() {
        let scope = prefixed(" of namespace ", namespace);
        return print_line(&match node {
            Some(node) => format!(
                "No PDB{scope} blocks {node} in context {context} now; to forecast the whole drain, run {}",
                cmd!("pitstop plan drain {}", node)
            ),
            None => format!(
                "No PDB{scope} blocks a cordoned node in context {context}; to check another, add --node NODE"
            ),
        });
    }

    let mut lines = Vec::new();
    for Block { budget, node, summary, is_node_down } in blocks {
        lines.push(if *is_node_down {
            format!("{budget} has pods on {node}, which is down")
        } else {
            format!("{budget} blocks {node}")
        });
        lines.extend(wrap_labeled("  ", summary, width()));
        lines.extend(wrap_command("  $ ", &cmd!("pitstop resolve {} --node {}", budget, node), width()));
    }
    lines.iter().try_for_each(|line| print_line(line))
}
