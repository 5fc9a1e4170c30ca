//! Upgrades one node: kubeadm upgrades its control plane or configuration, and then the kubelet is upgraded.

use super::super::{command, node_check, reboot, recheck};
use super::{fetch, unit};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::text::count;
use crate::domain::time::{Stamp, brief};
use crate::domain::upgrade::{Component, KUBERNETES, Task, Versions};
use crate::domain::version::Version;
use crate::engine::job::{Job, StepEnding};
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for the kubeadm step. kubeadm waits up to 10 minutes for each of four components and must not be interrupted
/// before it can roll them back.
const LONGEST: Duration = Duration::from_hours(1);
const KUBEADM: &str = "kubeadm";
/// How long to wait for a new kubelet to recreate its static pods.
const ANEW: Duration = Duration::from_secs(100);
const NO_WAY_BACK: &str = "no rollback; the same version can be applied again";

/// Plans the `kubeadm upgrade` step for `node`.
pub(in crate::engine) fn plan_kubeadm(node: &NodeName, is_master: bool, to: Version) -> Step {
    let (what, command) = if is_master {
        (
            format!("kubeadm upgrades the control plane of {node} to {to}"),
            format!("kubeadm upgrade apply {to} --yes, or kubeadm upgrade node"),
        )
    } else {
        (format!("kubeadm upgrades the configuration of {node} to {to}"), "kubeadm upgrade node".to_owned())
    };
    Step {
        timeout: LONGEST,
        undo: Some(NO_WAY_BACK.to_owned()),
        unchecked: vec!["manual changes in /etc/kubernetes/manifests, which kubeadm overwrites".to_owned()],
        ..Step::on(StepKind::Kubeadm, node, what, command)
    }
}

/// Plans the kubelet upgrade step for `node`.
pub(in crate::engine) fn plan_kubelet(node: &NodeName, to: Version, ready: Duration) -> Step {
    Step {
        timeout: LONGEST / 2 + ready,
        undo: Some(NO_WAY_BACK.to_owned()),
        ..Step::on(
            StepKind::Kubelet,
            node,
            format!("kubelet and kubectl {to} on {node}; the node is Ready with it"),
            format!("apt-get install kubelet={0}-* kubectl={0}-*; systemctl restart kubelet", to.bare()),
        )
    }
}

/// Runs `kubeadm upgrade` and waits until the upgraded components are running.
pub(in crate::engine) async fn kubeadm(job: &Job) -> StepEnding {
    let row = reboot::read_node(job).await?;
    if job.shared.events.look(|view| view.steps.get(job.index).is_some_and(|step| step.is_undo)) == Some(true)
    {
        return followed(job, &row).await;
    }
    let to = super::goal(job)?.to;
    // If an earlier process started kubeadm, follow it regardless of the checks, which may fail while it runs.
    let is_begun = unit::is_there(job, &row, KUBEADM).await?;
    if !is_begun {
        gates_open(job).await?;
        node_check::look(job).await?;
    }
    // kubeadm replaces this node's static pods, so drop their recorded manifests.
    let own = format!("-{}", row.name);
    job.save(|checkpoint| {
        checkpoint.node.get_or_insert_with(|| row.clone());
        checkpoint.manifests.retain(|pod, _| !pod.ends_with(&own));
    })?;
    if !is_begun {
        fetch::to_host(job, &row, to).await?;
    }
    let cluster = &job.backends().cluster;
    let before = may_have(job, &row, to).await?;
    let configured = job.patiently("reading kubeadm's configuration", || cluster.kubeadm()).await?;
    let configured = configured.map(|known| known.version).unwrap_or_default();
    let is_first = Version::read(&configured) != Some(to);
    if is_first && before.is_empty() {
        let words = format!("kubeadm would bring {} to {configured}, not to {to}", row.name);
        return Err(Report::new(FailureKind::Denied, words)
            .hint("upgrade the control plane first: it says the version for all others"));
    }
    let version = to.to_string();
    let argv: &[&str] = if is_first {
        &["kubeadm", "upgrade", "apply", &version, "--yes"]
    } else {
        &["kubeadm", "upgrade", "node"]
    };
    let began = Instant::now();
    let flags = job.backends().settings.service.kubeadm_flags.iter().map(String::as_str);
    let task = Task::new(KUBEADM, argv.iter().copied().chain(flags));
    // The impact of a failure depends on which node this is.
    let means = match (is_first, before.is_empty()) {
        (true, _) => "the cluster runs the old version; no other node was touched",
        (false, false) => "the cluster runs the new version with one control plane less; no worker starts",
        (false, true) => "the control plane runs the new version; the other workers are unchanged",
    };
    unit::run(job, &row, &task).await.map_err(|report| report.because(means))?;
    let took = brief(began.elapsed());
    // It is not known which of the two subcommands the earlier process started.
    let command = if is_begun { "kubeadm upgrade" } else { &argv[..3].join(" ") };
    let words = format!("{command} ended well after {took}");
    if before.is_empty() {
        return Ok(Outcome::Done(words));
    }
    planes_run(job, &row, to).await?;
    Ok(Outcome::Done(format!("{words}; its control plane runs {to}")))
}

/// Waits during an abort for a running kubeadm to finish, since it must not be interrupted.
async fn followed(job: &Job, row: &NodeRow) -> StepEnding {
    if !unit::is_there(job, row, KUBEADM).await? {
        return Ok(Outcome::needless(format!("kubeadm is not at work on {}", row.name)));
    }
    unit::run(job, row, &Task::new(KUBEADM, ["kubeadm", "upgrade"])).await?;
    Ok(Outcome::Done(format!("kubeadm has ended on {}", row.name)))
}

/// Requires the checks to pass just before kubeadm runs. On a retry, waits for the node's own pods to recover.
async fn gates_open(job: &Job) -> Result<(), Report> {
    let timing = &job.backends().settings.timing;
    let attempts = job.shared.events.look(|view| view.steps.get(job.index).map_or(0, |step| step.attempts));
    let end = Instant::now() + if attempts > Some(1) { timing.ready } else { Duration::ZERO };
    loop {
        match recheck::still_open(job).await {
            Err(report) if Instant::now() < end => job.say(report.line()),
            answer => return answer,
        }
        tokio::time::sleep(timing.poll).await;
    }
}

/// Returns the control-plane components on the node.
///
/// For a worker, which has none, fails unless every API server runs the target minor version. A kubelet must not be
/// newer than an API server.
async fn may_have(job: &Job, row: &NodeRow, to: Version) -> Result<Vec<Component>, Report> {
    let components = components(job).await?;
    let own = own(&components, row);
    let versions = Versions { components, ..Versions::default() };
    match versions.servers_before(to.minor).next() {
        Some(old) if own.is_empty() => {
            let on = old.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            let words = format!("{} waits: {}{on} has {}", row.name, old.name, old.version);
            Err(Report::new(FailureKind::Denied, words)
                .hint("a kubelet is never newer than an API server: upgrade that node first"))
        }
        _ => Ok(own),
    }
}

async fn components(job: &Job) -> Result<Vec<Component>, Report> {
    let cluster = &job.backends().cluster;
    job.patiently("reading the control plane", || cluster.control_planes()).await
}

fn own(components: &[Component], row: &NodeRow) -> Vec<Component> {
    let is_own =
        |one: &&Component| one.node.as_ref() == Some(&row.name) && KUBERNETES.contains(&one.name.as_str());
    components.iter().filter(is_own).cloned().collect()
}

/// Polls until the node's control-plane components are running the target version.
async fn planes_run(job: &Job, row: &NodeRow, to: Version) -> Result<(), Report> {
    let timing = &job.backends().settings.timing;
    let end = Instant::now() + timing.ready;
    loop {
        let own = own(&components(job).await?, row);
        let is_old = |one: &&Component| one.kubernetes() != Some(to) || !one.is_running;
        let Some(old) = own.iter().find(is_old) else { return Ok(()) };
        let text = if old.kubernetes() == Some(to) {
            format!("{} {to} on {} is not Ready yet", old.name, row.name)
        } else {
            format!("{} on {} does not run {to} yet: its pod is of {}", old.name, row.name, old.version)
        };
        if Instant::now() >= end {
            return Err(Report::new(FailureKind::Timeout, text)
                .hint("look at its pod in kube-system; retrying runs kubeadm once more, which is safe"));
        }
        job.say(text);
        tokio::time::sleep(timing.poll).await;
    }
}

/// Upgrades and restarts the kubelet, then waits for the node and its control plane to be Ready.
pub(in crate::engine) async fn kubelet(job: &Job) -> StepEnding {
    let to = super::goal(job)?.to;
    let hosts = reboot::hosts(job)?;
    let row = reboot::read_node(job).await?;
    may_have(job, &row, to).await?;
    let software = job.patiently("asking the host what it has", || hosts.software(&row)).await?;
    let mut since = None;
    for task in software.kubelet(to) {
        // Use the API server's clock, since this is compared with the node's heartbeat.
        let cluster = &job.backends().cluster;
        since = Some(job.patiently("reading the time", || cluster.server_time()).await?);
        unit::run(job, &row, &task).await?;
    }
    job.save(|checkpoint| checkpoint.serviced = Some(format!("an upgrade to {to}")))?;
    let is_another = Version::read(&row.version).is_none_or(|before| before.minor != to.minor);
    let row = ready(job, to, since).await?;
    if is_another {
        static_pods_anew(job, &row, since).await?;
    }
    planes_run(job, &row, to).await?;
    let changed = command::prove(job, &row)?.unwrap_or_default();
    Ok(Outcome::Done(format!("{} is Ready with kubelet {to}; {changed}", row.name)))
}

/// Waits for the node's static pods to be recreated.
///
/// A kubelet of a new minor version restarts all static pods, including etcd, and this shows in the API within 90s. The
/// next node must wait for it. A timeout is not an error, because the kubelet may have no reason to restart them.
async fn static_pods_anew(job: &Job, row: &NodeRow, since: Option<Stamp>) -> Result<(), Report> {
    let (cluster, end) = (&job.backends().cluster, Instant::now() + ANEW);
    loop {
        let pods = job.patiently("reading the static pods", || cluster.pods_on(&row.name)).await?;
        let old = pods.iter().filter(|pod| pod.mirror && pod.created < since).count();
        if old == 0 || Instant::now() >= end {
            return Ok(());
        }
        job.say(format!("the new kubelet of {} begins {} again", row.name, count(old, "static pod")));
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// Polls until the node is Ready with the target kubelet version and has sent a heartbeat since `since`.
async fn ready(job: &Job, to: Version, since: Option<Stamp>) -> Result<NodeRow, Report> {
    let timing = &job.backends().settings.timing;
    let end = Instant::now() + timing.ready + SHORT;
    loop {
        let row = reboot::read_node(job).await?;
        let has_reported = row.heartbeat >= since;
        if Version::read(&row.version) == Some(to) && row.is_ready() && has_reported {
            return Ok(row);
        }
        let state = if row.is_ready() { "Ready" } else { "not Ready" };
        let text =
            format!("kubelet {to} does not run on {} yet: the node is {state}, of {}", row.name, row.version);
        if Instant::now() >= end {
            let report =
                Report::new(FailureKind::Timeout, text).hint("see why the kubelet does not run, then retry");
            let said = reboot::hosts(job)?.kubelet_log(&row).await.unwrap_or_default();
            return Err(said
                .iter()
                .fold(report, |report, line| report.because(format!("the kubelet says: {line}"))));
        }
        job.say(text);
        tokio::time::sleep(timing.poll).await;
    }
}
