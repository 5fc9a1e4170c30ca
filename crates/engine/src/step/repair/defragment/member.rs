//! Defragments the etcd members on one node.

use crate::context::{StepContext, StepResult};
use crate::step::checks::defrag::checks::DefragTarget;
use crate::step::checks::defrag::{control_plane, refresh};
use crate::step::guard::clearance::{self, Disruption};
use futures::FutureExt as _;
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::{Change, Failure, FailureKind, NodeName, Outcome};
use std::time::Duration;
use tokio::time::Instant;

/// The longest time allowed for a load balancer to notice that an API server is ready again.
const BALANCER_DELAY: Duration = Duration::from_secs(15);

/// Defragments each member on the step's node, unless it has little to gain.
pub(crate) async fn defragment(ctx: &StepContext) -> StepResult {
    let is_named = !ctx.shared.plan.nodes.is_empty();
    defragment_node(ctx, ctx.node()?, |target| target.skip_reason(is_named)).await
}

/// Defragments each member on `node` for which `skip` returns no reason, and waits for the control plane.
pub(super) async fn defragment_node(
    ctx: &StepContext,
    node: &NodeName,
    skip: impl Fn(DefragTarget<'_>) -> Option<String>,
) -> StepResult {
    // A resumed run may have stopped while it was waiting after the previous member.
    control_plane::wait(ctx).boxed().await?;
    let clusters = refresh(ctx).await?;

    let mut results = Vec::new();
    let mut blocked = None;
    for target in DefragTarget::on(&clusters, std::slice::from_ref(node)) {
        if let Some(why) = skip(target) {
            results.push(why);
            continue;
        }

        let disruption = Disruption::Defragmentation { node, cluster: &target.cluster.view.name };
        let checked = clearance::check(ctx, disruption).await?;
        let before_send = async { Ok(checked.confirm().await?) };
        ctx.set_status(format!("defragmenting {}", target.name()));

        let change = Change::Defragment(format!("defragment etcd on {node}"));
        let started = Instant::now();
        let size = match ctx
            .apply_change(&change, target.cluster.client.defragment(node, ctx.permit(), before_send).boxed())
            .await
        {
            Ok(size) => size,
            Err(error) if ctx.cancel.is_cancelled() || error.kind == FailureKind::Denied => {
                return Err(error.into());
            }
            Err(error) => return Err(diagnose(ctx, target, error.into()).boxed().await),
        };

        *blocked.get_or_insert(Duration::ZERO) += started.elapsed();
        results.push(format!(
            "{}: {} before, {} now",
            target.name(),
            format_bytes(size.before),
            format_bytes(size.after)
        ));
    }

    let Some(blocked) = blocked else {
        let none = || format!("{node} hosts no etcd member");
        return Ok(Outcome::not_needed(if results.is_empty() { none() } else { results.join("; ") }));
    };

    control_plane::wait(ctx).boxed().await?;
    tokio::time::sleep(blocked.min(BALANCER_DELAY)).await;
    Ok(Outcome::Done(results.join("; ")))
}

/// Adds the member's current state and any temporary file on its disk to the report of a failed
/// defragmentation.
async fn diagnose(ctx: &StepContext, target: DefragTarget<'_>, failure: Failure) -> Failure {
    let DefragTarget { cluster, member } = target;
    let name = target.name();
    let (view, files) = futures::join!(cluster.client.fetch_status(), cluster.temp_files(member));
    let current = view.ok().and_then(|view| view.members.into_iter().find(|row| row.id == member.id));
    let failure = failure.with_cause(match current {
        Some(row) if row.is_serving() => format!("{name} is serving requests"),
        _ => format!("{name} is NOT serving requests now"),
    });

    let (verb, files) = match files {
        Ok(files) if files.is_empty() => {
            let hint =
                failure.hint.clone().unwrap_or_else(|| format!("check etcd's log on {name}, then retry"));
            return failure.with_cause("no temporary file remains").with_hint(hint);
        }
        Ok(files) => ("left", files.join(", ")),
        Err(_) => ("may have left", format!("{}/db.tmp.*", cluster.database_dir())),
    };

    ctx.mark_request_sent().await;
    failure.with_cause(format!("etcd {verb} {files} on {name}")).with_hint(format!(
        "once etcd's log on {name} shows that the defragmentation has stopped, delete that file and restart the member \
         (before 3.4.35 and 3.5.17, etcd crashes at the next write); then retry"
    ))
}
