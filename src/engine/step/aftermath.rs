//! Waits for the applications that had pods on a node to recover before the next node starts.
//!
//! Each application must have as many Ready pods as before, and its Services as many endpoints. Shortfalls that predate
//! the run are logged up front and ignored.

use crate::backend::clock::now;
use crate::domain::apps::{AppBefore, AppPods, AppSize, Application, LONGEST_START, by_app, short};
use crate::domain::gate::{Gate, GateId, Offender, Verdict};
use crate::domain::ids::{NodeName, Text};
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::pod::PodRow;
use crate::domain::report::Report;
use crate::domain::run::{Outcome, Progress, RunView, Skip, StepState, StepView};
use crate::domain::text::count;
use crate::engine::checkpoint::Checkpoint;
use crate::engine::gate::Details;
use crate::engine::job::{Job, StepEnding};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time that any application gets to recover, regardless of its usual startup time.
const AT_LEAST: Duration = Duration::from_mins(2);
/// Multiple of an application's usual startup time that is added to the timeout.
const TIMES: u32 = 3;

/// Plans the workload recovery step for `node`.
pub(in crate::engine) fn plan(node: &NodeName) -> Step {
    Step {
        // Leave enough time for the step's internal timeout to expire first.
        timeout: AT_LEAST + LONGEST_START * (TIMES + 1),
        may_skip: true,
        ..Step::on(
            StepKind::Aftermath,
            node,
            format!("wait until the applications that had pods on {node} have as many Ready pods as before"),
            crate::cmd!("kubectl get deployments,statefulsets,daemonsets -A; kubectl get endpointslices -A"),
        )
    }
}

/// Plans a single workload recovery step for several nodes.
pub(in crate::engine) fn plan_together(nodes: &[NodeName]) -> Step {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    Step { node: None, ..plan(&names.join(", ").into()) }
}

/// Records the Ready pod counts of the applications on `node` before it is changed. `pods` must include the pods on all
/// nodes.
pub(in crate::engine) async fn remember<'a>(
    job: &Job,
    node: &NodeName,
    pods: impl Iterator<Item = &'a PodRow> + Clone,
) -> Result<(), Report> {
    let is_here = |pod: &&PodRow| pod.node.as_ref() == Some(node);
    let here = by_app(pods.clone().filter(is_here));
    let namespaces: BTreeSet<&Text> = here.keys().map(|app| &app.namespace).collect();
    let all = by_app(pods.filter(|pod| namespaces.contains(&pod.key.namespace)));
    let mut known = job.checkpoint().apps;
    let affected = || all.iter().filter(|(app, _)| here.contains_key(app));
    for (app, pods) in affected() {
        let is_new = !known.iter().any(|before| before.app == *app);
        let starts_in = pods.starts_in();
        known.extend(is_new.then(|| AppBefore { app: app.clone(), ready: pods.ready.len(), starts_in }));
    }
    if let Some(siblings) = &job.shared.siblings {
        siblings.carries(node, here.iter().map(|(app, pods)| (app.clone(), pods.ready.len())), &mut known);
    }
    // An application that lost Ready pods during this run is not excused.
    let is_excused = |app: &Application, pods: &AppPods<'_>| {
        !pods.others.is_empty() && known.iter().any(|one| one.app == *app && one.ready <= pods.ready.len())
    };
    let already: Vec<String> = affected()
        .filter(|(app, pods)| is_excused(app, pods))
        .map(|(app, pods)| {
            format!("{app} ({} of {} Ready)", pods.ready.len(), pods.ready.len() + pods.others.len())
        })
        .collect();
    if !already.is_empty() {
        job.note(format!("short of pods already, which does not count later: {}", already.join(", "))).await;
    }
    job.save(|checkpoint| checkpoint.apps = known)
}

/// Compares the applications with the run's baseline once, and returns the result as the finding `applications`.
pub(in crate::engine) async fn check(job: &Job) -> Result<Gate, Report> {
    let (offenders, _) = missing(job, &job.checkpoint().apps).await?;
    Ok(finding(job, offenders, &mut Details::default()).await)
}

async fn finding(job: &Job, offenders: Vec<Offender>, details: &mut Details) -> Gate {
    if offenders.is_empty() {
        return GateId::Applications.gate(Verdict::Passed, "no application is under-replicated", now());
    }
    let mut gates = [GateId::Applications.failed(offenders, now())];
    details.add(&job.backends().cluster, &mut gates).await;
    let [gate] = gates;
    gate
}

/// Polls until the applications have recovered or the timeout expires.
pub(super) async fn wait(job: &Job) -> StepEnding {
    let before = job.checkpoint().apps;
    if before.is_empty() {
        return Ok(Outcome::needless("no application had pods there"));
    }
    let (begun, mut details) = (Instant::now(), Details::default());
    let has_failed = |view: &RunView| view.steps.get(job.index).is_some_and(|step| !step.gates.is_empty());
    loop {
        let is_accepted = job.shared.accepted.has(&GateId::Applications, job.step.kind);
        let (offenders, homeless) = missing(job, &before).await?;
        if offenders.is_empty() && job.shared.events.look(has_failed).unwrap_or_default() {
            // Replace the finding of the earlier attempt.
            job.show(finding(job, Vec::new(), &mut details).await).await;
        }
        if offenders.is_empty() && homeless.is_empty() {
            let words = format!("{} have as many Ready pods as before", count(before.len(), "application"));
            return Ok(Outcome::Done(words));
        }
        if offenders.is_empty() {
            let when = match job.node() {
                Ok(node) => format!("{node} takes pods ({})", crate::cmd!("pitstop uncordon {}", node)),
                Err(_) => "a drained node takes pods".to_owned(),
            };
            let words = format!("run again in full when {when}: {}", homeless.join(", "));
            return Ok(Outcome::Done(words));
        }
        let short = before.iter().filter(|one| is_among(one, &offenders));
        let usual = short.map(|one| one.starts_in).max().unwrap_or_default();
        let limit = if is_accepted { Duration::ZERO } else { AT_LEAST + usual * TIMES };
        let end = limit + job.extra();
        let gate = finding(job, offenders, &mut details).await;
        if begun.elapsed() >= end {
            return give_up(job, gate).await;
        }
        job.progress(Progress {
            text: format!("{} short of pods", count(gate.offenders.len(), "application")),
            items: gate.offenders.iter().map(|one| one.line(now())).collect(),
            deadline: Some(now().plus(end.saturating_sub(begun.elapsed()))),
            ..Progress::default()
        });
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

fn is_among(one: &AppBefore, offenders: &[Offender]) -> bool {
    let is_it = |found: &Offender| {
        found.name == one.app.name.as_str() && found.namespace.as_deref() == Some(one.app.namespace.as_str())
    };
    offenders.iter().any(is_it)
}

/// Reports the applications that are still under-replicated. They stay in the baseline, for a resume and for later nodes.
async fn give_up(job: &Job, gate: Gate) -> StepEnding {
    let lines: Vec<String> = gate.offenders.iter().map(|one| one.line(gate.at)).collect();
    let is_open = job.weighs(gate).await;
    Ok(if is_open { Outcome::Done(lines.join("; ")) } else { Outcome::Warned(lines.join("; ")) })
}

/// Returns whether this is the run's last node and it stays cordoned, after a drain or because it was already cordoned.
///
/// In that case no later step can make things worse for pods that can only run on a cordoned node.
fn is_last_and_stays(job: &Job) -> bool {
    let plan = &job.shared.plan;
    let has_more = plan.steps.iter().skip(job.index).any(|step| step.kind == StepKind::Drain);
    let was_cordoned = |view: &RunView| {
        let is_needless =
            |step: &StepView| matches!(step.state, StepState::Ended(Outcome::Skipped(Skip::Needless(_)), _));
        view.steps.iter().any(|step| step.step.kind == StepKind::Cordon && is_needless(step))
    };
    let stays = plan.kind.rules().leaves_cordoned
        || plan.kind == Kind::Reboot && job.shared.events.look(was_cordoned).unwrap_or_default();
    stays && plan.parent.is_none() && !has_more
}

/// Returns the under-replicated applications and, separately, descriptions of those that only lack pods that need a
/// drained node.
async fn missing(job: &Job, before: &[AppBefore]) -> Result<(Vec<Offender>, Vec<String>), Report> {
    let cluster = &job.backends().cluster;
    let (is_last, mut homeless) = (is_last_and_stays(job), Vec::new());
    let namespaces: BTreeSet<&Text> = before.iter().map(|one| &one.app.namespace).collect();
    let Checkpoint { containers_before, boot_before, .. } = job.checkpoint();
    let rebooted = containers_before.filter(|before| boot_before.as_ref() == Some(&before.boot_id));
    let mut offenders = Vec::new();
    for namespace in namespaces {
        let mut rows = job.patiently("reading the pods", || cluster.pods_in(namespace)).await?;
        for pod in &mut rows {
            pod.ready &= !rebooted.as_ref().is_some_and(|before| before.is_unchanged(pod));
        }
        let (apps, none) = (by_app(&rows), AppPods::default());
        let needs = |one: &AppBefore| {
            let away = job
                .shared
                .siblings
                .as_ref()
                .map_or(0, |siblings| siblings.away(&job.shared.plan.nodes, &one.app));
            one.ready.saturating_sub(away)
        };
        let here = before.iter().filter(|one| one.app.namespace == *namespace);
        let off = here.map(|one| (one, apps.get(&one.app).unwrap_or(&none)));
        let off: Vec<_> = off.filter(|(one, pods)| pods.ready.len() < needs(one)).collect();
        // An application may have been scaled down since. If its size cannot be read, use the earlier count.
        let sizes = if off.is_empty() { None } else { cluster.app_sizes(Some(namespace)).await.ok() };
        let size = |app: &Application| sizes.iter().flatten().find(|size: &&AppSize| size.app == *app);
        let mut is_smaller = false;
        for (one, pods) in off {
            let size = size(&one.app);
            let is_listed = sizes.is_some() && matches!(one.app.kind.as_str(), "Deployment" | "StatefulSet");
            let is_deleted = is_listed && size.is_none() && !apps.contains_key(&one.app);
            let needed =
                if is_deleted { 0 } else { size.map_or(usize::MAX, |size| size.wants).min(needs(one)) };
            is_smaller |= needed < needs(one);
            let ready = pods.ready.len();
            let unplaced = pods.others.iter().filter(|pod| pod.unplaced().is_some()).count();
            if ready < needed && is_last && ready + unplaced >= needed {
                homeless.push(format!("{} ({ready} of {needed} pods Ready)", one.app));
            } else if ready < needed {
                offenders.push(short(&one.app, pods, needed, size.and_then(|size| size.failure.as_deref())));
            }
        }
        if offenders.is_empty() && homeless.is_empty() && !is_smaller {
            offenders.extend(services(job, namespace).await);
        }
    }
    Ok((offenders, homeless))
}

/// Returns the Services in `namespace` that have fewer ready endpoints than before. Returns none while other node runs
/// are active.
async fn services(job: &Job, namespace: &Text) -> Vec<Offender> {
    let all = job.checkpoint().endpoints;
    let of = |service: &String| Some(service.strip_prefix(namespace.as_str())?.strip_prefix('/')?.to_owned());
    let before: Vec<(String, usize)> =
        all.iter().filter_map(|(service, had)| Some((of(service)?, *had))).collect();
    if before.is_empty() || !job.shared.siblings().is_empty() {
        return Vec::new();
    }
    let Ok(ready) = job.backends().cluster.ready_endpoints(namespace).await else { return Vec::new() };
    let now = |name: &String| ready.get(name).map_or(0, Vec::len);
    let lost = before.into_iter().filter(|(name, had)| now(name) < *had);
    lost.map(|(name, had)| {
        if let Some(siblings) = &job.shared.siblings {
            siblings.expect_endpoints(format!("{namespace}/{name}"), had);
        }
        let what = format!("has {} of {had} ready endpoints", now(&name));
        let hint = format!(
            "let its selector match Ready pods: {}",
            crate::cmd!("kubectl -n {} describe service {}", namespace, name)
        );
        Offender::new("Service", name, what).within(namespace).hint(hint)
    })
    .collect()
}
