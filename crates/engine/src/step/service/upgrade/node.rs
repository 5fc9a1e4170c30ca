//! Upgrades one node: kubeadm upgrades its control plane or configuration, and then the kubelet is upgraded.

use super::{fetch, unit};
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::step::guard::clearance::Disruption;
use crate::step::guard::recheck;
use crate::step::node::{lookup, node_check};
use crate::step::service::command;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::upgrade::{Component, KUBERNETES_COMPONENTS, Task, Versions};
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{
    Failure, FailureKind, NodeName, NodeRow, Outcome, Progress, Stamp, Step, StepKind, Version,
};
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for the kubeadm step. kubeadm waits up to 10 minutes for each of four components and must not be
/// interrupted before it can roll them back.
const KUBEADM_TIMEOUT: Duration = Duration::from_hours(1);
const KUBEADM: &str = "kubeadm";
/// How long to wait for a new kubelet to recreate its static pods.
const STATIC_POD_RESTART_TIMEOUT: Duration = Duration::from_secs(100);
const NO_ROLLBACK: &str = "no rollback; the same version can be reapplied";

/// Plans the `kubeadm upgrade` step for `node`.
pub(crate) fn plan_kubeadm(node: &NodeName, is_control_plane: bool, target: Version) -> Step {
    let part = if is_control_plane { "control plane on" } else { "configuration of" };
    let description = format!("upgrade the {part} {node} to {target} with kubeadm");
    let apply =
        if is_control_plane { format!("kubeadm upgrade apply {target} --yes, or ") } else { String::new() };
    Step {
        timeout: KUBEADM_TIMEOUT,
        undo: Some(NO_ROLLBACK.to_owned()),
        unchecked: vec!["manual changes in /etc/kubernetes/manifests, which kubeadm overwrites".to_owned()],
        ..Step::for_node(StepKind::Kubeadm, node, description, apply + "kubeadm upgrade node")
    }
}

/// Plans the kubelet upgrade step for `node`.
pub(crate) fn plan_kubelet(node: &NodeName, target: Version, ready_timeout: Duration) -> Step {
    let what = format!("install kubelet and kubectl {target} on {node}, then wait for Ready");
    let command = format!(
        "apt-get install kubelet={0}-* kubectl={0}-*; systemctl restart kubelet",
        target.without_prefix()
    );
    Step {
        timeout: KUBEADM_TIMEOUT / 2 + ready_timeout,
        undo: Some(NO_ROLLBACK.to_owned()),
        ..Step::for_node(StepKind::Kubelet, node, what, command)
    }
}

/// Runs `kubeadm upgrade` and waits until the upgraded components are running.
pub(crate) async fn run_kubeadm(ctx: &StepContext) -> StepResult {
    let row = lookup::fetch_node(ctx).await?;
    if ctx.shared.events.with_step(ctx.index, |step| step.is_undo) {
        return await_running_kubeadm(ctx, &row).await;
    }

    let target = super::planned_upgrade(ctx)?.to;
    // If an earlier process started kubeadm, follow it regardless of the checks, which may fail while it
    // runs.
    let is_running = unit::exists(ctx, &row, KUBEADM).await?;
    if !is_running {
        ensure_checks_pass(ctx).await?;
        node_check::recheck_node(ctx).await?;
    }

    // kubeadm replaces this node's static pods, so drop their recorded manifests.
    let pod_suffix = format!("-{}", row.name);
    ctx.save(|checkpoint| {
        checkpoint.node.get_or_insert_with(|| row.clone());
        checkpoint.manifests.retain(|pod, _| !pod.ends_with(&pod_suffix));
    })?;

    if !is_running {
        fetch::install_kubeadm(ctx, &row, target).await?;
    }

    let cluster = ctx.cluster();
    let node_components = check_upgrade_order(ctx, &row, target).await?;
    let configured =
        ctx.retry("reading the kubeadm configuration", || cluster.fetch_kubeadm_config()).await?;
    let configured = configured.map(|config| config.version).unwrap_or_default();
    let is_first = Version::parse_lenient(&configured) != Some(target);
    if is_first && node_components.is_empty() {
        return Err(failure!(Denied, "kubeadm would upgrade {} to {configured}, not {target}", row.name)
            .with_hint("upgrade the control plane first; it determines the version for all other nodes"));
    }

    let version = target.to_string();
    let argv: &[&str] = if is_first {
        &["kubeadm", "upgrade", "apply", &version, "--yes"]
    } else {
        &["kubeadm", "upgrade", "node"]
    };

    let started = Instant::now();
    let flags = ctx.settings().service.kubeadm_flags.iter().map(String::as_str);
    let task = Task::new(KUBEADM, argv.iter().copied().chain(flags));

    // The impact of a failure depends on which node this is.
    let impact = match (is_first, node_components.is_empty()) {
        (true, _) => "the cluster runs the old version; no other node was changed",
        (false, false) => {
            "the cluster runs the new version with one fewer control-plane node; no worker will be upgraded"
        }
        (false, true) => "the control plane runs the new version; the other workers are unchanged",
    };
    let result = unit::run_disruptive(ctx, &row, &task, Disruption::Service).await;
    result.map_err(|failure| failure.with_cause(impact))?;

    let elapsed = format_duration(started.elapsed());
    // It is not known which of the two subcommands the earlier process started.
    let command = if is_running { "kubeadm upgrade" } else { &argv[..3].join(" ") };
    let message = format!("{command} succeeded after {elapsed}");
    if node_components.is_empty() {
        return Ok(Outcome::Done(message));
    }

    wait_for_control_plane(ctx, &row, target).await?;
    Ok(Outcome::Done(format!("{message}; its control plane runs {target}")))
}

/// Waits during an abort for a running kubeadm to finish, since it must not be interrupted.
async fn await_running_kubeadm(ctx: &StepContext, row: &NodeRow) -> StepResult {
    if !unit::exists(ctx, row, KUBEADM).await? {
        return Ok(Outcome::not_needed(format!("kubeadm is not running on {}", row.name)));
    }
    unit::run(ctx, row, &Task::new(KUBEADM, ["kubeadm", "upgrade"])).await?;
    Ok(Outcome::Done(format!("kubeadm has exited on {}", row.name)))
}

/// Requires the checks to pass just before kubeadm runs. On a retry, waits for the node's own pods to
/// recover.
async fn ensure_checks_pass(ctx: &StepContext) -> Result<(), Failure> {
    let timing = &ctx.settings().timing;
    let is_retry = ctx.shared.events.with_step(ctx.index, |step| step.attempts > 1);
    let mut wait = ctx.wait(Limit::Within(if is_retry { timing.ready_timeout } else { Duration::ZERO }));
    loop {
        let Err(failure) = recheck::recheck_if_stale(ctx).await else { return Ok(()) };
        if !is_retry || wait.is_over() {
            return Err(failure);
        }
        ctx.mark_held(&failure.message);
        wait.pause(failure.to_line()).await?;
    }
}

/// Returns the control-plane components on the node.
///
/// For a worker, which has none, fails unless every API server runs the target minor version. A kubelet must
/// not be newer than an API server.
async fn check_upgrade_order(
    ctx: &StepContext,
    row: &NodeRow,
    target: Version,
) -> Result<Vec<Component>, Failure> {
    let components = fetch_control_planes(ctx).await?;
    let on_node = components_on_node(&components, row);
    let versions = Versions { components, ..Versions::default() };
    match versions.servers_before(target.minor).next() {
        Some(old) if on_node.is_empty() => {
            let location = old.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            let message =
                format!("cannot upgrade {} yet: {}{location} runs {}", row.name, old.name, old.version);
            Err(Failure::new(FailureKind::Denied, message)
                .with_hint("a kubelet must not be newer than any API server; upgrade that node first"))
        }
        _ => Ok(on_node),
    }
}

async fn fetch_control_planes(ctx: &StepContext) -> Result<Vec<Component>, Failure> {
    let cluster = ctx.cluster();
    ctx.retry("listing control-plane components", || cluster.list_control_plane_components()).await
}

fn components_on_node(components: &[Component], row: &NodeRow) -> Vec<Component> {
    let is_on_node = |component: &&Component| {
        component.node.as_ref() == Some(&row.name) && KUBERNETES_COMPONENTS.contains(&component.name.as_str())
    };
    components.iter().filter(is_on_node).cloned().collect()
}

/// Polls until the node's control-plane components are running the target version.
async fn wait_for_control_plane(ctx: &StepContext, row: &NodeRow, target: Version) -> Result<(), Failure> {
    let mut wait = ctx.wait(Limit::Within(ctx.settings().timing.ready_timeout));
    loop {
        let on_node = components_on_node(&fetch_control_planes(ctx).await?, row);
        let Some(text) = describe_old_component(&on_node, &row.name, target) else { return Ok(()) };
        if wait.is_over() {
            return Err(Failure::new(FailureKind::Timeout, text)
                .with_hint("inspect its pod in kube-system; a retry safely reruns kubeadm"));
        }
        wait.pause(text).await?;
    }
}

/// Describes the first of a node's components that does not run the target version.
fn describe_old_component(components: &[Component], node: &NodeName, target: Version) -> Option<String> {
    let old = components.iter().find(|it| it.kubernetes_version() != Some(target) || !it.is_running)?;
    Some(if old.kubernetes_version() == Some(target) {
        format!("{} {target} on {node} is not Ready yet", old.name)
    } else {
        format!("{} on {node} is not running {target} yet (currently {})", old.name, old.version)
    })
}

/// Upgrades and restarts the kubelet, then waits for the node and its control plane to be Ready.
pub(crate) async fn upgrade_kubelet(ctx: &StepContext) -> StepResult {
    let target = super::planned_upgrade(ctx)?.to;
    let hosts = lookup::require_hosts(ctx)?;
    let row = lookup::fetch_node(ctx).await?;
    check_upgrade_order(ctx, &row, target).await?;

    let software = ctx.retry("querying installed software", || hosts.fetch_software(&row)).await?;
    let mut since = None;
    for task in software.kubelet_tasks(target) {
        // Use the API server's clock, since this is compared with the node's heartbeat.
        let cluster = ctx.cluster();
        since = Some(ctx.retry("reading the server time", || cluster.server_time()).await?);
        if task.restarts_kubelet() {
            unit::run_disruptive(ctx, &row, &task, Disruption::KubeletRestart).await?;
        } else {
            unit::run(ctx, &row, &task).await?;
        }
    }
    ctx.save(|checkpoint| checkpoint.command.serviced = Some(format!("an upgrade to {target}")))?;

    let is_new_minor =
        Version::parse_lenient(&row.version).is_none_or(|previous| previous.minor != target.minor);
    let row = wait_for_kubelet(ctx, target, since).await?;
    if is_new_minor {
        wait_for_static_pods(ctx, &row, since).await?;
    }
    wait_for_control_plane(ctx, &row, target).await?;

    let changed = command::record_node_changes(ctx, &row)?.unwrap_or_default();
    Ok(Outcome::Done(format!("{} is Ready with kubelet {target}; {changed}", row.name)))
}

/// Waits for the node's static pods to be recreated.
///
/// A kubelet of a new minor version restarts all static pods, including etcd, and this shows in the API
/// within 90s. The next node must wait for it. A timeout is not an error, because the kubelet may have no
/// reason to restart them.
async fn wait_for_static_pods(ctx: &StepContext, row: &NodeRow, since: Option<Stamp>) -> Result<(), Failure> {
    let cluster = ctx.cluster();
    let mut wait = ctx.wait(Limit::Within(STATIC_POD_RESTART_TIMEOUT));
    loop {
        let pods = ctx.retry("listing static pods", || cluster.list_pods_on_node(&row.name)).await?;
        let old = pods.iter().filter(|pod| pod.mirror && pod.created < since).count();
        if old == 0 || wait.is_over() {
            return Ok(());
        }
        let message =
            format!("the new kubelet on {} is restarting {}", row.name, pluralize(old, "static pod"));
        wait.pause(message).await?;
    }
}

/// Polls until the node is Ready with the target kubelet version and has sent a heartbeat since `since`.
async fn wait_for_kubelet(
    ctx: &StepContext,
    target: Version,
    since: Option<Stamp>,
) -> Result<NodeRow, Failure> {
    let mut wait = ctx.wait(Limit::Within(ctx.settings().timing.ready_timeout + SHORT_TIMEOUT));
    loop {
        let row = lookup::fetch_node(ctx).await?;
        let Some(text) = describe_old_kubelet(&row, target, since) else { return Ok(row) };
        if wait.is_over() {
            let host_log = lookup::require_hosts(ctx)?.kubelet_errors(&row).await.ok().map(Box::new);
            ctx.progress(Progress { text: text.clone(), host_log, ..Progress::default() });
            return Err(Failure::new(FailureKind::Timeout, text)
                .with_hint("read the kubelet log on the node, fix the cause, then retry"));
        }

        wait.pause(text).await?;
    }
}

/// Returns why the kubelet does not count as upgraded yet.
fn describe_old_kubelet(row: &NodeRow, target: Version, since: Option<Stamp>) -> Option<String> {
    let has_reported = row.heartbeat >= since;
    if Version::parse_lenient(&row.version) == Some(target) && row.is_ready() && has_reported {
        return None;
    }
    let state = if row.is_ready() { "Ready" } else { "NotReady" };
    Some(format!(
        "kubelet {target} is not running on {} yet: the node is {state} and reports {}",
        row.name, row.version
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target() -> Version {
        Version::parse_lenient("v1.34.2").unwrap()
    }

    #[test]
    fn a_component_is_awaited_until_it_runs_the_target() {
        for (version, is_running, is_awaited) in [
            ("v1.34.2", true, false),
            ("v1.34.2", false, true),
            ("v1.33.5", true, true),
            ("latest", true, true),
        ] {
            let name = "kube-apiserver".to_owned();
            let component = Component { name, node: None, version: version.to_owned(), is_running };
            let awaited = describe_old_component(&[component], &"cp-1".into(), target());
            assert_eq!(awaited.is_some(), is_awaited, "{version}, running: {is_running}");
        }
    }

    #[test]
    fn a_kubelet_is_awaited_until_it_has_reported_the_target() {
        let restart = Stamp(1_000);
        for (version, heartbeat, is_awaited) in [
            ("v1.34.2", Some(Stamp(2_000)), false),
            ("v1.34.2", Some(Stamp(500)), true),
            ("v1.34.2", None, true),
            ("v1.33.5", Some(Stamp(2_000)), true),
        ] {
            let row =
                NodeRow { version: version.into(), heartbeat, ..crate::testing::node("worker-1", "worker") };
            let awaited = describe_old_kubelet(&row, target(), Some(restart));
            assert_eq!(awaited.is_some(), is_awaited, "{version}, heartbeat: {heartbeat:?}");
        }
    }
}
