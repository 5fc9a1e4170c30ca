//! `pitstop resolve` without a PDB, which lists what blocks.

use super::{CONFINED_NOTE, ResolveArgs, print_analysis};
use crate::commands::plan::PreviewOptions;
use crate::domain::remedy::Block;
use crate::domain::{BudgetKey, Exit, Failure, FailureKind, Policy};
use crate::engine::Backends;
use crate::engine::resolve::{list_blocks, list_possible_blocks};
use crate::output::text::{width, wrap_labeled};
use crate::output::{Format, blocks, print_line};
use std::collections::BTreeSet;

pub(super) async fn print(
    backends: &Backends,
    policy: &Policy,
    args: &ResolveArgs,
    options: PreviewOptions,
) -> Result<Exit, Failure> {
    let node = args.node.as_ref();
    let mut found = match Box::pin(list_blocks(&backends.cluster, node)).await {
        Err(failure) if failure.kind == FailureKind::Forbidden => {
            return Box::pin(print_for_tenant(backends, policy, args, options)).await;
        }
        found => found?,
    };

    let namespace = args.namespace.as_deref();
    found.retain(|block| namespace.is_none_or(|namespace| block.budget.namespace == namespace));
    blocks::print(&policy.context, namespace, node, &found, options.format)?;
    Ok(exit_for(&found))
}

/// Diagnoses each PDB of one namespace that would block a drain.
async fn print_for_tenant(
    backends: &Backends,
    policy: &Policy,
    args: &ResolveArgs,
    options: PreviewOptions,
) -> Result<Exit, Failure> {
    let node = args.node.as_ref();
    let namespace = args.namespace.as_deref().unwrap_or(backends.cluster.default_namespace());
    let found = match list_possible_blocks(&backends.cluster, namespace, node).await {
        Err(failure) if failure.kind == FailureKind::Forbidden && args.namespace.is_none() => {
            return Err(failure.with_hint("add -n with your namespace, or bind the role pitstop-viewer"));
        }
        found => found?,
    };
    if options.format == Format::Json {
        blocks::print(&policy.context, Some(namespace), node, &found, options.format)?;
        return Ok(exit_for(&found));
    }

    wrap_labeled("note: ", CONFINED_NOTE, width()).iter().try_for_each(|line| print_line(line))?;
    if found.is_empty() {
        print_line(&format!("No PDB in namespace {namespace} refuses the next eviction"))?;
    }
    for budget in found.iter().map(|block| &block.budget).collect::<BTreeSet<&BudgetKey>>() {
        print_line("")?;
        let args = ResolveArgs { budgets: vec![budget.to_string()], ..args.clone() };
        let analysis = args.diagnose(backends).await?;
        Box::pin(print_analysis(backends, policy, &args, options.clone(), None, analysis)).await?;
    }
    Ok(exit_for(&found))
}

fn exit_for(blocks: &[Block]) -> Exit {
    if blocks.is_empty() { Exit::Done } else { Exit::Findings }
}
