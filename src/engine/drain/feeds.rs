//! The pod, PDB and node watches that drive a drain.

use crate::backend::error::Error;
use crate::backend::kube::{Cluster, Feed};
use crate::domain::budget::BudgetRow;
use crate::domain::feed::Delta;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use futures::StreamExt;
use futures::stream::{BoxStream, select_all};

/// Above this many pods in the cluster, only pods on the drained nodes are watched, so replacements are not tracked.
const MOST_PODS: usize = 5_000;
const TOGETHER: usize = 256;

/// A change reported by a watch, or a watch error.
pub(super) type FeedWord<R> = Result<Delta<R>, Error>;

/// A watch event and the index of the node it concerns, or `None` if it concerns all nodes.
pub(super) type FeedNews<R> = (Option<usize>, FeedWord<R>);

/// The watch streams of a drain. They reconnect automatically and never end.
pub(super) struct Feeds {
    pub(super) pods: BoxStream<'static, Vec<FeedNews<PodRow>>>,
    pub(super) budgets: BoxStream<'static, Vec<FeedWord<BudgetRow>>>,
    pub(super) nodes: BoxStream<'static, Vec<FeedNews<NodeRow>>>,
}

fn tagged<R: Send + 'static>(feed: Feed<R>, drain: Option<usize>) -> BoxStream<'static, FeedNews<R>> {
    feed.map(move |word| (drain, word)).boxed()
}

impl Feeds {
    /// Starts the watches for a drain of `nodes`.
    pub(super) fn open(cluster: &Cluster, nodes: &[NodeName]) -> Self {
        let pods = if cluster.known_pods().is_none_or(|count| count <= MOST_PODS) {
            vec![tagged(cluster.watch_pods(), None)]
        } else {
            let each = nodes.iter().enumerate();
            each.map(|(index, node)| tagged(cluster.watch_node_pods(node), Some(index))).collect()
        };
        let each = nodes.iter().enumerate();
        let nodes = each.map(|(index, node)| tagged(cluster.watch_node(node), Some(index)));
        Self {
            pods: select_all(pods).ready_chunks(TOGETHER).boxed(),
            budgets: cluster.watch_budgets().ready_chunks(TOGETHER).boxed(),
            nodes: select_all(nodes).ready_chunks(TOGETHER).boxed(),
        }
    }
}
