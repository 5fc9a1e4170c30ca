//! The out-of-service remedy for pods on a dead node.
//!
//! A dead node cannot be drained because no kubelet stops its pods. Once the machine is known to be powered off, the
//! out-of-service taint lets Kubernetes release them.

use super::super::job::{Job, StepEnding};
use super::moves::gone;
use super::{PATIENCE, chosen};
use crate::domain::change::{Change, OUT_OF_SERVICE};
use crate::domain::guard::Confirmation;
use crate::domain::node::Readiness;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::engine::gate::still_silent;

/// Taints the node as out of service and waits for the target pods to be deleted.
///
/// Fails if there is any sign that the machine is still running. If that cannot be checked, a typed confirmation of the
/// node name is accepted instead.
pub(super) async fn out_of_service(job: &Job) -> StepEnding {
    let targets = &chosen(job)?.targets;
    let node = &targets.first().ok_or_else(|| Report::new(FailureKind::Unexpected, "no pod was named"))?.node;
    let cluster = &job.backends().cluster;
    let row = job.patiently("reading the node", || cluster.node(node)).await?;
    if row.readiness != Readiness::Unknown {
        let words = format!("{node} reports again: its pods can be moved");
        return Err(Report::new(FailureKind::Denied, words).hint(crate::cmd!("pitstop drain {}", node)));
    }
    if let Err(report) = still_silent(job.backends(), &row).await {
        let is_typed = matches!(job.permit().confirmation(), Confirmation::Typed(_));
        if report.kind == FailureKind::Identity || !is_typed {
            return Err(report.because(format!("make sure that the machine of {node} is off")));
        }
        job.warn(format!("the machine of {node} is off by your word: {}", report.line())).await;
    }
    let change = Change::OutOfService(node.clone());
    job.change(&change, cluster.out_of_service(node, job.permit())).await?;
    for target in targets {
        gone(job, target, PATIENCE).await?;
    }
    Ok(Outcome::Done(format!(
        "{node} is out of service, and its pods start elsewhere; once it is back: {}",
        crate::cmd!("kubectl taint node {} {}-", node, OUT_OF_SERVICE)
    )))
}
