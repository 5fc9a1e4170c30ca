//! Verifies after a drain that only the expected pods remain on the node and that all other volumes are detached.

use crate::backend::kube::Cluster;
use crate::domain::gate::GateId;
use crate::domain::ids::{NodeName, PodKey};
use crate::domain::plan::{Step, StepKind};
use crate::domain::pod::PodRow;
use crate::domain::report::Report;
use crate::domain::roll::RollAction;
use crate::domain::run::{Outcome, Progress};
use crate::domain::selector;
use crate::domain::text::count;
use crate::domain::upgrade::Upgrade;
use crate::engine::job::{Job, StepEnding};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Plans the post-drain check for `node`.
pub(in crate::engine) fn plan(node: &NodeName) -> Step {
    Step {
        timeout: Duration::from_mins(5),
        may_skip: true,
        ..Step::on(
            StepKind::Residual,
            node,
            format!("only DaemonSet and mirror pods are left on {node}, and its volumes are detached"),
            crate::cmd!(
                "kubectl get pods -A --field-selector spec.nodeName={}; kubectl get volumeattachments",
                node
            ),
        )
    }
}

/// Waits until only the pods that are meant to stay remain, and only their volumes are attached.
pub(super) async fn residual(job: &Job) -> StepEnding {
    let node = job.node()?;
    let cluster = &job.backends().cluster;
    super::node_check::look(job).await?;
    loop {
        let pods = job.patiently("reading the node's pods", || cluster.pods_on(node)).await?;
        let attached =
            job.patiently("reading the volume attachments", || cluster.attachments_on(node)).await?;
        let (stay, others): (Vec<PodRow>, Vec<PodRow>) =
            pods.into_iter().partition(|pod| pod.mirror || pod.is_daemon());
        let excused = job.checkpoint().excused;
        let (left, going): (Vec<PodRow>, Vec<PodRow>) =
            others.into_iter().partition(|pod| reason(job, &excused, pod).is_some());
        let kept = kept(job, cluster, &attached, stay.iter().chain(&left)).await?;
        let volumes: Vec<&String> = attached.iter().filter(|volume| !kept.contains(*volume)).collect();
        if volumes.is_empty() && going.is_empty() {
            super::node_check::look(job).await?;
            let left = left.iter().filter_map(|pod| Some((reason(job, &excused, pod)?, pod)));
            let (words, is_usual) = told(&stay, left, kept.len());
            // Pods that were left on purpose keep running through a kubelet upgrade.
            let action = job.shared.plan.roll.as_ref().map(|roll| &roll.options.action);
            let stays_up = matches!(action, Some(RollAction::Upgrade(Upgrade { reboots: false, .. })));
            let is_fine = is_usual || stays_up;
            return Ok(if is_fine {
                Outcome::Done(words)
            } else {
                job.found(&GateId::PodsLeft, words).await
            });
        }
        let items = going
            .iter()
            .map(|pod| format!("{} is still here", pod.key))
            .chain(volumes.iter().map(|volume| format!("{volume} is still attached")))
            .collect();
        let text = format!("{} and {} left", count(going.len(), "pod"), count(volumes.len(), "volume"));
        job.progress(Progress { text, items, ..Progress::default() });
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// Why a pod that is neither a DaemonSet pod nor a static pod stays on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RemainsBecause {
    /// The user chose to skip the pod.
    Excused,
    /// The pod does not match the drain's pod selector.
    Unselected,
    /// The pod tolerates the cordon and was scheduled onto the node again.
    Tolerates,
}

impl RemainsBecause {
    fn words(self) -> &'static str {
        match self {
            Self::Excused => "skipped, as you chose",
            Self::Unselected => "left by the pod selector",
            Self::Tolerates => "back again, as it tolerates the cordon",
        }
    }
}

/// Returns why `pod` may stay, or `None` if it must leave.
fn reason(job: &Job, excused: &BTreeSet<PodKey>, pod: &PodRow) -> Option<RemainsBecause> {
    if excused.contains(&pod.key) {
        return Some(RemainsBecause::Excused);
    }
    let is_chosen = selector::parse(&job.shared.plan.drain.pod_selector)
        .is_ok_and(|selector| selector.matches(&pod.labels));
    match pod.tolerates_cordon {
        _ if !is_chosen => Some(RemainsBecause::Unselected),
        true if pod.deleting.is_none() => Some(RemainsBecause::Tolerates),
        _ => None,
    }
}

/// Returns the attached volumes of the pods that stay. They are not detached until the node goes down.
async fn kept<'a>(
    job: &Job,
    cluster: &Cluster,
    attached: &[String],
    stay: impl Iterator<Item = &'a PodRow>,
) -> Result<BTreeSet<String>, Report> {
    let claims: BTreeSet<(String, String)> = stay
        .flat_map(|pod| pod.claims.iter().map(|claim| (pod.key.namespace.to_string(), claim.clone())))
        .collect();
    if attached.is_empty() || claims.is_empty() {
        return Ok(BTreeSet::new());
    }
    let volumes = job.patiently("reading the volumes", || cluster.volumes()).await?;
    let is_theirs = |claim: &Option<(String, String)>| claim.as_ref().is_some_and(|one| claims.contains(one));
    let names = volumes.into_iter().filter(|volume| is_theirs(&volume.claim)).map(|volume| volume.name);
    Ok(names.filter(|name| attached.contains(name)).collect())
}

/// Summarizes what remains on the node. The flag is false if any pod was skipped or excluded by the selector.
fn told<'a>(
    stay: &[PodRow],
    left: impl Iterator<Item = (RemainsBecause, &'a PodRow)>,
    kept: usize,
) -> (String, bool) {
    let volumes = match kept {
        0 => "no volume attached".to_owned(),
        _ => format!("{} attached for pods that stay", count(kept, "volume")),
    };
    let words = format!("{} of DaemonSets and static pods left, {volumes}", count(stay.len(), "pod"));
    let mut reasons: BTreeMap<RemainsBecause, Vec<String>> = BTreeMap::new();
    for (why, pod) in left {
        reasons.entry(why).or_default().push(pod.key.to_string());
    }
    let is_usual = reasons.keys().all(|why| *why == RemainsBecause::Tolerates);
    let left = reasons.into_iter().map(|(why, pods)| format!("{}: {}; ", why.words(), pods.join(", ")));
    (left.collect::<String>() + &words, is_usual)
}
