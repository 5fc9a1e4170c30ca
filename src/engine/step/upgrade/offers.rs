//! Queries a control-plane host for the available upgrade versions. Read-only.

use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::upgrade::{Image, Offers};
use crate::domain::version::Version;
use crate::engine::settings::Backends;

const NAMED: crate::domain::command::LazyText = crate::domain::command::LazyText(|| {
    format!("name the version yourself: {}", crate::cmd!("pitstop upgrade --to v1.36.3"))
});

/// Returns the versions that the cluster can be upgraded to, and the nodes that are behind its current version.
///
/// Fails if kubeadm does not manage the cluster or no control-plane host can list the versions.
pub async fn upgrade_offers(backends: &Backends) -> Result<Offers, Report> {
    let no = |words: &str| Report::new(FailureKind::Denied, words);
    let known = backends.cluster.kubeadm().await?;
    let now = known.and_then(|known| Version::read(&known.version)).ok_or_else(|| {
        no("kubeadm does not manage this cluster").hint("docs/upgrading.md has the way of other clusters")
    })?;
    let rows = backends.cluster.node_objects().await?;
    let row = rows.iter().find(|row| row.is_control_plane() && row.is_ready());
    let (Some(hosts), Some(row)) = (&backends.hosts, row) else {
        return Err(no("no host of the control plane can be asked which versions there are").hint(NAMED));
    };
    let offered =
        hosts.offered(row, [now.minor, now.minor + 1]).await.map_err(|error| error.report().hint(NAMED))?;
    if offered.is_empty() {
        return Err(no(&format!("the repositories of {} name no version of kubeadm", row.name)).hint(NAMED));
    }
    let offers = Offers::new(now, &offered, Vec::new());
    let beside = match offers.patch {
        Some(patch) => images(backends, row, patch).await,
        None => Vec::new(),
    };
    let is_behind = |row: &&NodeRow| Version::read(&row.version).is_some_and(|has| has < now);
    let behind = rows.iter().filter(is_behind).map(|row| row.name.clone()).collect();
    Ok(Offers { beside, behind, ..offers })
}

/// Returns the images that kubeadm on the host lists for a version. Empty if they cannot be listed, as with an older
/// kubeadm.
pub(super) async fn images(backends: &Backends, row: &NodeRow, to: Version) -> Vec<Image> {
    let Some(hosts) = &backends.hosts else { return Vec::new() };
    hosts.images(row, to).await.unwrap_or_default()
}
