//! Queries a control-plane host for the available upgrade versions. Read-only.

use crate::Backends;
use pitstop_domain::command::LazyText;
use pitstop_domain::upgrade::{AvailableUpgrades, Image};
use pitstop_domain::{Failure, NodeRow, Version, cmd};

const EXPLICIT_VERSION_HINT: LazyText =
    LazyText(|| format!("specify the version, for example {}", cmd!("pitstop upgrade --to v1.36.3")));

/// Returns the versions that the cluster can be upgraded to, and the nodes that are behind its current version.
///
/// Fails if kubeadm does not manage the cluster or no control-plane host can list the versions.
pub async fn fetch_available_upgrades(backends: &Backends) -> Result<AvailableUpgrades, Failure> {
    let config = backends.cluster.fetch_kubeadm_config().await?;
    let current = config.and_then(|config| Version::parse_lenient(&config.version)).ok_or_else(|| {
        failure!(Denied, "this cluster is not managed by kubeadm")
            .with_hint("see docs/guides/upgrade.md for other distributions")
    })?;
    let rows = backends.cluster.list_node_objects().await?;
    let row = rows.iter().find(|row| row.is_control_plane() && row.is_ready());
    let (Some(hosts), Some(row)) = (&backends.hosts, row) else {
        return Err(failure!(Denied, "cannot query any control-plane host for available versions")
            .with_hint(EXPLICIT_VERSION_HINT));
    };
    let offered = hosts.list_available_versions(row, [current.minor, current.minor + 1]).await;
    let offered = offered.map_err(|error| error.to_failure().with_hint(EXPLICIT_VERSION_HINT))?;
    if offered.is_empty() {
        return Err(failure!(Denied, "no kubeadm version found in the package repositories of {}", row.name)
            .with_hint(EXPLICIT_VERSION_HINT));
    }
    let offers = AvailableUpgrades::new(current, &offered, Vec::new());
    let bundled = match offers.patch {
        Some(patch) => bundled_images(backends, row, patch).await,
        None => Vec::new(),
    };
    let is_behind =
        |row: &&NodeRow| Version::parse_lenient(&row.version).is_some_and(|version| version < current);
    let behind = rows.iter().filter(is_behind).map(|row| row.name.clone()).collect();
    Ok(AvailableUpgrades { bundled_images: bundled, behind, ..offers })
}

/// Returns the images that kubeadm on the host lists for a version. Empty if they cannot be listed, as with an older
/// kubeadm.
pub(super) async fn bundled_images(backends: &Backends, row: &NodeRow, target: Version) -> Vec<Image> {
    let Some(hosts) = &backends.hosts else { return Vec::new() };
    hosts.list_kubeadm_images(row, target).await.unwrap_or_default()
}
