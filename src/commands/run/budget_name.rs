//! Reads the name of a PDB in the forms that kubectl accepts, besides `NAMESPACE/NAME`.

use crate::backend::Cluster;
use crate::domain::{Failure, FailureKind};

const RESOURCE_NAMES: [&str; 3] = ["pdb", "poddisruptionbudget", "poddisruptionbudgets"];

fn is_resource(word: &str) -> bool {
    let word = word.to_lowercase();
    let name = word.strip_suffix(".policy").unwrap_or(&word);
    RESOURCE_NAMES.contains(&name.strip_suffix(".v1").unwrap_or(name))
}

/// Returns `operands` with the PDB as `NAMESPACE/NAME`. `namespace` is the value of `-n`. Operands in no known
/// form are returned as they are.
pub(super) async fn qualify(
    operands: &[String],
    namespace: Option<&str>,
    cluster: &Cluster,
) -> Result<Vec<String>, Failure> {
    let name = match operands {
        [resource, name] if is_resource(resource) && !name.contains('/') => name.as_str(),
        [operand] => match operand.split_once('/') {
            None => operand,
            // A namespace can be named `pdb` too, and keeps that meaning.
            Some((prefix, name)) if is_resource(prefix) && !exists(cluster, prefix, name).await? => name,
            Some(_) => return Ok(operands.to_vec()),
        },
        _ => return Ok(operands.to_vec()),
    };

    let namespace =
        namespace.filter(|namespace| !namespace.is_empty()).unwrap_or(cluster.default_namespace());
    Ok(vec![format!("{namespace}/{name}")])
}

async fn exists(cluster: &Cluster, namespace: &str, name: &str) -> Result<bool, Failure> {
    if !RESOURCE_NAMES.contains(&namespace) {
        return Ok(false);
    }
    match cluster.list_budgets_in_namespace(namespace).await {
        Ok(budgets) => Ok(budgets.iter().any(|budget| budget.key.name == name)),
        Err(error) if matches!(error.kind, FailureKind::Forbidden | FailureKind::NotFound) => Ok(false),
        Err(error) => Err(error.to_failure()),
    }
}
