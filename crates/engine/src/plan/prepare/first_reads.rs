//! Names the reads with which a command on the command line begins, so that they are sent together.
//!
//! Only speed depends on this list. A read that it lacks is sent when it is needed.

use super::Caller;
use super::admission::permissions_to_review;
use crate::setup::settings::Backends;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use pitstop_domain::{Kind, Request};

#[derive(Default)]
struct Reads<'a>(Vec<BoxFuture<'a, ()>>);

impl<'a> Reads<'a> {
    fn add(&mut self, read: impl Future + Send + 'a) {
        self.0.push(read.map(drop).boxed());
    }
}

/// Sends the reads of [`super::prepare`], and those of a run that follows at once, up to its first change.
pub fn send_first_reads(backends: &Backends, request: &Request, caller: &Caller) {
    let rules = request.kind.rules();
    if !rules.needs_api {
        return;
    }

    let cluster = &backends.cluster;
    let namespace = &backends.settings.lease_namespace;
    let is_unattended = matches!(caller, Caller::Unattended);
    let mut reads = Reads::default();
    reads.add(cluster.list_node_objects());
    reads.add(cluster.read_uid());
    reads.add(cluster.review_permissions(permissions_to_review(request, caller)));
    reads.add(cluster.fetch_lease(namespace));
    // The preflight checks.
    if is_unattended && request.kind == Kind::Reboot {
        reads.add(cluster.review_permissions(permissions_to_review(request, caller)));
    }
    if request.kind.is_worth_resuming() {
        reads.add(cluster.fetch_journal_copies());
        reads.add(cluster.fetch_lease(namespace));
    }
    if !(is_unattended && rules.only_schedulability) {
        reads.add(cluster.read_role_evidence());
        reads.add(cluster.list_control_plane_pods());
        reads.add(cluster.discover_endpoints());
        reads.add(cluster.locate_control_plane_endpoint());
    }

    // An unattended reboot or roll takes the lock before its forecast.
    let forecasts = rules.drains && !request.drain.skip && (!is_unattended || request.kind == Kind::Drain);
    if forecasts {
        reads.add(cluster.list_pods());
        reads.add(cluster.list_budgets());
        reads.add(cluster.fetch_admission());
        reads.add(cluster.list_attachments(&request.nodes));
        reads.add(cluster.read_autoscaling(false));
        reads.add(cluster.list_daemonset_names());
        reads.add(cluster.prepare_inspection());
    }

    if let [node] = &request.nodes[..]
        && is_unattended
        && (rules.only_schedulability || request.kind == Kind::Drain)
    {
        reads.add(cluster.read_uid());
        // The record of the state before the run, the cordon's step, and its patch. That fails with a conflict and is
        // repeated if the node has changed meanwhile.
        for _ in 0..3 {
            reads.add(cluster.fetch_node_object(node));
        }
    }
    cluster.read_ahead(join_all(reads.0));
}
