//! The pod, PDB and node watches that drive a drain.

use futures::StreamExt;
use futures::stream::{BoxStream, select_all};
use pitstop_backend::kube::WatchStream;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::{BudgetRow, Delta, NodeName, NodeRow, PodRow};

/// Above this many pods in the cluster, only pods on the drained nodes are watched, so replacements are not
/// tracked.
const MAX_WATCHED_PODS: usize = 5_000;
const BATCH_SIZE: usize = 256;

/// A change reported by a watch, or a watch error.
pub(super) type FeedEvent<R> = Result<Delta<R>, Error>;

/// A watch event and the index of the node it concerns, or `None` if it concerns all nodes.
pub(super) type TaggedEvent<R> = (Option<usize>, FeedEvent<R>);

/// The watch streams of a drain. They reconnect automatically and never end.
pub(super) struct Feeds {
    pub(super) pods: BoxStream<'static, Vec<TaggedEvent<PodRow>>>,
    pub(super) budgets: BoxStream<'static, Vec<FeedEvent<BudgetRow>>>,
    pub(super) nodes: BoxStream<'static, Vec<TaggedEvent<NodeRow>>>,
}

fn tagged<R: Send + 'static>(
    feed: WatchStream<R>,
    node: Option<usize>,
) -> BoxStream<'static, TaggedEvent<R>> {
    feed.map(move |event| (node, event)).boxed()
}

impl Feeds {
    /// Starts the watches for a drain of `nodes`.
    pub(super) fn open(cluster: &Cluster, nodes: &[NodeName]) -> Self {
        let pods = if cluster.last_pod_count().is_none_or(|count| count <= MAX_WATCHED_PODS) {
            vec![tagged(cluster.watch_pods(), None)]
        } else {
            let indexed = nodes.iter().enumerate();
            indexed.map(|(index, node)| tagged(cluster.watch_node_pods(node), Some(index))).collect()
        };
        let indexed = nodes.iter().enumerate();
        let nodes = indexed.map(|(index, node)| tagged(cluster.watch_node(node), Some(index)));
        Self {
            pods: select_all(pods).ready_chunks(BATCH_SIZE).boxed(),
            budgets: cluster.watch_budgets().ready_chunks(BATCH_SIZE).boxed(),
            nodes: select_all(nodes).ready_chunks(BATCH_SIZE).boxed(),
        }
    }
}
