//! Completes a missing or partial run ID from the unfinished runs of the cluster in use.

use crate::cli::GlobalFlags;
use crate::commands::open_backends;
use crate::config;
use crate::domain::{Failure, FailureKind, RunId};
use crate::engine::journal;
use crate::engine::store::unfinished;
use crate::setup::Environment;

async fn unfinished_ids(global: &GlobalFlags) -> Result<Vec<RunId>, Failure> {
    let backends = open_backends(&Environment::new(global)?).await?;
    let runs = Box::pin(unfinished::list(&backends, unfinished::Reach::All)).await;
    Ok(runs.into_iter().map(|run| run.record.header.run).collect())
}

/// Returns the ID of the cluster's only unfinished run that starts with `prefix`, or else `prefix` itself.
///
/// The unfinished runs of other clusters are not preferred, because their nodes can have the same names.
pub(super) async fn prefer_unfinished(global: &GlobalFlags, prefix: &str) -> String {
    let local = journal::find(&config::state_dir(), Some(prefix));
    if local.is_ok_and(|record| record.header.run.as_str() == prefix) {
        return prefix.to_owned();
    }

    // The run can belong to another context, so this one need not work.
    let mut ids = unfinished_ids(global).await.unwrap_or_default();
    ids.retain(|id| id.as_str().starts_with(prefix));
    match ids.as_slice() {
        [only] => only.to_string(),
        _ => prefix.to_owned(),
    }
}

/// Returns the ID of the cluster's only unfinished run.
pub(super) async fn only_unfinished(global: &GlobalFlags) -> Result<String, Failure> {
    match unfinished_ids(global).await?.as_slice() {
        [only] => Ok(only.to_string()),
        [] => Err(Failure::new(FailureKind::NotFound, "found no unfinished run of this cluster")
            .with_hint(format!("specify a run from {}", crate::cmd!("pitstop runs list")))),
        ids => Err(Failure::new(
            FailureKind::Local,
            format!("{} runs of this cluster are unfinished", ids.len()),
        )
        .with_causes(ids.iter().map(ToString::to_string))
        .with_hint("specify one of them")),
    }
}
