//! Reads what a plan shows besides a forecast, while that forecast inspects the pods.
//!
//! Each of these takes several round trips, and needs only the lists with which a forecast begins.

use super::{owners, scaling};
use futures::FutureExt as _;
use futures::future::OptionFuture;
use pitstop_backend::Cluster;
use pitstop_domain::cluster::inspection::Scaling;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::{ClusterState, DrainOptions, NodeName, Text};
use std::collections::BTreeMap;

/// The nodes for which each part of [`Asides`] is read.
#[derive(Clone, Copy, Default)]
pub(crate) struct WantedAsides<'a> {
    pub owners: Option<&'a [NodeName]>,
    pub surge_hint: Option<&'a [NodeName]>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Asides {
    pub owners: Option<OwnerSurvey>,
    /// The workloads for the hint at `--surge`.
    pub scaling: Option<BTreeMap<Text, Scaling>>,
}

impl Asides {
    pub(super) async fn read(
        cluster: &Cluster,
        state: &ClusterState,
        wanted: WantedAsides<'_>,
        options: &DrainOptions,
    ) -> Self {
        let owners = wanted.owners.map(|nodes| owners::of_nodes(cluster, nodes, Some(state)).boxed());
        let hinted = wanted.surge_hint.filter(|_| !options.surge);
        let scaling = hinted.map(|nodes| scaling::read_for_hint(cluster, state, nodes, options).boxed());
        let (owners, scaling) = futures::join!(OptionFuture::from(owners), OptionFuture::from(scaling));
        Self { owners, scaling }
    }
}
