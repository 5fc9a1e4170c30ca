//! Queries a control-plane host for the available upgrade versions. Leaves the host unchanged.

use crate::setup::settings::Backends;
use pitstop_domain::base::command::LazyText;
use pitstop_domain::health::upgrade::{AvailableUpgrades, Image};
use pitstop_domain::{Failure, NodeRow, Version, cmd};

const EXPLICIT_VERSION_HINT: LazyText =
    LazyText(|| format!("specify the version, for example {}", cmd!("pitstop upgrade --to v1.36.3")));

/// Returns the versions that the cluster can be upgraded to, and the nodes that are behind its current
/// version.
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
    let images_of = |version: Option<Version>| async move {
        match version {
            Some(version) => bundled_images(backends, Some(row), version).await,
            None => Ok(Vec::new()),
        }
    };

    let (patch, next) = futures::join!(images_of(offers.patch), images_of(offers.next));
    let warnings = [&patch, &next].into_iter().filter_map(|images| images.clone().err()).collect();
    let is_behind =
        |row: &&NodeRow| Version::parse_lenient(&row.version).is_some_and(|version| version < current);
    let behind = rows.iter().filter(is_behind).map(|row| row.name.clone()).collect();
    Ok(AvailableUpgrades {
        bundled_images: patch.unwrap_or_default(),
        next_images: next.unwrap_or_default(),
        warnings,
        behind,
        ..offers
    })
}

/// Returns the images that kubeadm `target` lists on the host of `row`, or a warning that explains why they
/// are unknown.
pub(super) async fn bundled_images(
    backends: &Backends,
    row: Option<&NodeRow>,
    target: Version,
) -> Result<Vec<Image>, String> {
    let unknown = |reason: &str| format!("the etcd and CoreDNS versions of {target} are unknown: {reason}");
    let (Some(hosts), Some(row)) = (&backends.hosts, row) else {
        return Err(unknown("listing them needs SSH and a Ready control-plane node"));
    };
    hosts
        .list_kubeadm_images(row, target)
        .await
        .map_err(|error| unknown(&Failure { hint: None, ..error.into() }.to_line()))
}
