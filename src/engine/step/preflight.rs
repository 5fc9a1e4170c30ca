//! Runs all checks before anything is changed and records the baseline that the node's return is compared with.

use super::gates::{PATIENCE_AFTER, checks, not_passed, open_gates, pass};
use crate::domain::checklist::summary;
use crate::domain::etcd::EtcdView;
use crate::domain::finding::findings;
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::report::Report;
use crate::domain::run::{Outcome, RunChange};
use crate::engine::checklist;
use crate::engine::checkpoint::{LostNode, MemberBefore};
use crate::engine::gate::{Details, GateInput, GatePhase, baseline_of, manifests, out_of_order, read_at};
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Timing;

/// Plans the preflight step for `node`.
pub(in crate::engine) fn plan(node: &NodeName, is_master: bool, timing: &Timing) -> Step {
    let etcd = if is_master { "; etcdctl endpoint status --cluster -w table" } else { "" };
    Step {
        gates: read_at(GatePhase::Before, is_master),
        timeout: timing.gates() + PATIENCE_AFTER,
        ..Step::on(
            StepKind::Preflight,
            node,
            format!("check every gate before {node} is touched"),
            format!(
                "{}{etcd}; {}",
                crate::cmd!("kubectl get --raw '/readyz?verbose'; kubectl get nodes"),
                crate::cmd!("ssh {} cat /proc/sys/kernel/random/boot_id", node)
            ),
        )
    }
}

/// Runs the checks and the command guard, and saves the baseline.
pub(super) async fn preflight(job: &Job) -> StepEnding {
    job.say("reading every gate");
    let (_, scene, mut gates) = pass(job).await?;
    // a resumed roll may have a node that is down for its reboot
    if job.checkpoint().node_uid.is_none()
        && let Some(hosts) = checks(job).later_hosts(&scene).await?
    {
        job.show(hosts.clone()).await;
        gates.push(hosts);
        not_passed(&gates).map_or(Ok(()), Err)?;
    }
    let address = |node: &NodeName| scene.cluster.nodes.get(node)?.address.clone();
    let allowed = super::command::guard(job.backends(), &job.shared.plan, address).await?;
    if job.checkpoint().node_uid.is_none() && job.shared.plan.parent.is_none() {
        tell_apart(job, &scene).await;
    }
    save(job, &scene)?;
    // Within a roll, the roll itself limits how many workers may be unavailable.
    let away = if job.shared.plan.parent.is_some() { Vec::new() } else { workers_away(&scene) };
    let mut passed = format!("{}; {}", open_gates(&gates, ""), count_before(job, &scene).await?);
    passed.extend(allowed.into_iter().flat_map(|said| ["; ".to_owned(), said]));
    if away.is_empty() {
        return Ok(Outcome::Done(passed));
    }
    Ok(job.found(&GateId::NodesAway, format!("{passed}; not Ready already: {}", away.join(", "))).await)
}

/// Logs the problems that exist before the run, which later checks ignore.
async fn tell_apart(job: &Job, scene: &GateInput) {
    let mut gates = out_of_order(scene);
    Details::default().add(&job.backends().cluster, &mut gates).await;
    for finding in findings(&gates, scene.clock) {
        job.warn(format!("already so, and ignored from here on: {}", finding.line(scene.clock))).await;
    }
}

/// Counts the components and returns a summary. A resumed run keeps the original counts.
async fn count_before(job: &Job, scene: &GateInput) -> Result<String, Report> {
    if let Some(known) = job.checkpoint().components {
        return Ok(format!("before: {}", summary(&known)));
    }
    let components = match checklist::of(scene) {
        Ok(components) => components,
        Err(report) => return Ok(format!("the checklist could not be gone through: {}", report.line())),
    };
    job.save(|checkpoint| checkpoint.components = Some(components.clone()))?;
    let words = summary(&components);
    job.shared.events.emit(RunChange::Counted { step: job.index, components }).await;
    Ok(words)
}

fn workers_away(scene: &GateInput) -> Vec<String> {
    scene
        .cluster
        .nodes
        .values()
        .filter(|row| !row.is_control_plane() && !row.is_ready() && scene.node.as_ref() != Some(&row.name))
        .map(|row| row.name.0.clone().into())
        .collect()
}

/// Saves the state that the node's return is compared with. A resumed run keeps the original baseline.
fn save(job: &Job, scene: &GateInput) -> Result<(), Report> {
    let uid = scene.target().map(|row| row.uid.clone());
    if job.checkpoint().node_uid.is_some() {
        return Ok(());
    }
    let view = scene.etcd.as_ref().and_then(|samples| samples.second.as_ref().ok());
    let on_node = |view: &EtcdView| before_of(view, scene.node.as_ref()?);
    let member = view.and_then(on_node);
    let beside: Vec<MemberBefore> = view.iter().flat_map(|view| &view.others).filter_map(on_node).collect();
    let members = member.iter().chain(&beside).cloned().collect();
    let row = scene.target().filter(|_| job.shared.plan.kind == Kind::Replace);
    let lost = row.map(|row| LostNode { row: row.clone(), members, is_asked: false, is_made: false });
    let of_roll = job.shared.siblings.as_ref().and_then(|siblings| siblings.baseline());
    let known = of_roll.unwrap_or_else(|| baseline_of(scene));
    let manifests = manifests(scene.cluster.pods());
    let boot = scene.target().map(|row| row.boot_id.clone()).filter(|boot| !boot.is_empty());
    job.save(|checkpoint| {
        checkpoint.node_uid = uid;
        checkpoint.lost = lost;
        checkpoint.boot_at_start = boot;
        checkpoint.member_before = member;
        checkpoint.members_beside = beside;
        checkpoint.baseline = known;
        checkpoint.manifests = manifests;
    })
}

/// Returns the current state of the etcd member on `node`, for comparison after the reboot.
pub(super) fn before_of(view: &EtcdView, node: &NodeName) -> Option<MemberBefore> {
    let row = view.on_node(node)?;
    let statuses = view.members.iter().filter_map(|member| member.status.as_ref());
    Some(MemberBefore {
        id: row.id,
        cluster_id: view.cluster_id,
        index: statuses.map(|status| status.index).max().unwrap_or(0),
        revision: row.status.as_ref().map_or(0, |status| status.revision),
        cluster: view.name.clone(),
    })
}
