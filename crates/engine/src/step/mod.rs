//! Step implementations, with one module per step kind or group of related kinds.
//!
//! A step reads before it writes, journals each change before making it, verifies the effect and returns a summary. It
//! may be dropped at any await point, since the journal already records what it started.

pub(super) mod backup;
pub(super) mod boot_id;
mod clearance;
pub(super) mod cluster_check;
pub(super) mod command;
pub(super) mod cordon;
pub(super) mod defragment;
pub(super) mod drain;
pub(super) mod gates;
pub(super) mod hooks;
pub(super) mod leader;
pub(super) mod load_balancer;
pub(super) mod lock;
pub(super) mod migration;
pub(super) mod node_check;
pub(super) mod node_return;
pub(super) mod patch;
pub(super) mod pod_wait;
pub(super) mod power;
pub(super) mod predict;
pub(super) mod preflight;
pub(super) mod reboot;
pub(super) mod reboot_check;
mod reboot_record;
pub(super) mod recheck;
pub(super) mod replace;
pub(super) mod residual;
pub(super) mod restore;
pub(super) mod settle;
mod stale_marks;
pub(super) mod taint;
pub(super) mod upgrade;
pub(super) mod verify;
pub(super) mod volumes;
pub(super) mod workload_recovery;

pub(super) use lock::reacquire_for_takeover;
pub(super) use taint::untaint_node;

use super::{resolve, roll};
use crate::gate::etcd_samples::keep_sampling;
use crate::{StepContext, StepResult};
use futures::FutureExt;
use futures::future::BoxFuture;
use pitstop_domain::{GateId, Kind, StepKind};

/// Executes the step in `ctx`.
pub fn execute(ctx: &StepContext) -> BoxFuture<'_, StepResult> {
    async move {
        crate::host_access::prepare_step(ctx).boxed().await?;
        stale_marks::remove_if_due(ctx).boxed().await;
        dispatch_while_sampling(ctx).await
    }
    .boxed()
}

/// Dispatches the step. If the run checks etcd, samples it during the steps that wait before a check.
fn dispatch_while_sampling(ctx: &StepContext) -> BoxFuture<'_, StepResult> {
    use StepKind as S;
    let waits = matches!(
        ctx.step.kind,
        S::Drain | S::Residual | S::Patch | S::Verify | S::Settle | S::WorkloadRecovery | S::Components
    );
    let checks_etcd = || ctx.shared.plan.steps.iter().any(|step| step.gates.contains(&GateId::EtcdHealthy));
    let Some(etcd) = ctx.backends().etcd.as_ref().filter(|_| waits && checks_etcd()) else {
        return dispatch(ctx);
    };
    Box::pin(async move {
        tokio::select! {
            biased;
            result = dispatch(ctx) => result,
            never = keep_sampling(etcd, ctx.settings().timing.etcd_sample_interval).boxed() => match never {},
        }
    })
}

fn dispatch(ctx: &StepContext) -> BoxFuture<'_, StepResult> {
    match ctx.step.kind {
        StepKind::Preflight if ctx.shared.plan.kind == Kind::Defrag => defragment::preflight(ctx).boxed(),
        StepKind::Preflight => preflight::run_preflight(ctx).boxed(),
        StepKind::Lock if ctx.shared.plan.kind == Kind::Defrag => defragment::lock(ctx).boxed(),
        StepKind::Lock => lock::acquire(ctx).boxed(),
        StepKind::Backup => backup::run_backup(ctx).boxed(),
        StepKind::Predict if ctx.shared.plan.kind == Kind::Roll => roll::predict(ctx).boxed(),
        StepKind::Predict => predict::predict(ctx).boxed(),
        StepKind::Cordon => cordon::cordon(ctx).boxed(),
        StepKind::WaitForPods => pod_wait::wait_for_pods(ctx).boxed(),
        StepKind::MoveLeader => leader::move_leader(ctx).boxed(),
        StepKind::Drain => drain::drain(ctx).boxed(),
        StepKind::Residual => residual::wait_until_empty(ctx).boxed(),
        StepKind::Patch => patch::run_patch(ctx).boxed(),
        StepKind::Power => power::run_power_action(ctx).boxed(),
        StepKind::Recheck => recheck::run_recheck(ctx).boxed(),
        StepKind::Reboot => reboot::request_reboot(ctx).boxed(),
        StepKind::Down => reboot::wait_for_shutdown(ctx).boxed(),
        StepKind::Back => node_return::wait_for_return(ctx).boxed(),
        StepKind::Verify => verify::verify(ctx).boxed(),
        StepKind::Uncordon if ctx.shared.plan.kind == Kind::Resolve => resolve::skip_node(ctx).boxed(),
        StepKind::Uncordon => cordon::uncordon(ctx).boxed(),
        StepKind::Settle => settle::settle(ctx).boxed(),
        StepKind::Unlock => lock::release(ctx).boxed(),
        StepKind::Diagnose => resolve::diagnose(ctx).boxed(),
        StepKind::Remedy => resolve::run_remedy(ctx).boxed(),
        StepKind::WorkloadRecovery if ctx.shared.plan.kind == Kind::Resolve => {
            resolve::await_recovery(ctx).boxed()
        }
        StepKind::WorkloadRecovery => workload_recovery::wait_for_recovery(ctx).boxed(),
        StepKind::Restore => restore::revert_changes(ctx).boxed(),
        StepKind::Clear => lock::clear(ctx).boxed(),
        StepKind::Taint => taint::taint_pending(ctx).boxed(),
        StepKind::NodeRun => roll::undo_node_run(ctx).boxed(),
        StepKind::Command => command::run(ctx).boxed(),
        StepKind::Components => cluster_check::check_cluster(ctx).boxed(),
        StepKind::RemoveMember => replace::remove_members(ctx).boxed(),
        StepKind::DeleteNode => replace::delete_node_object(ctx).boxed(),
        StepKind::Provision => replace::provision(ctx).boxed(),
        StepKind::Join => replace::wait_for_join(ctx).boxed(),
        StepKind::Untaint => taint::untaint_remaining(ctx).boxed(),
        StepKind::Before | StepKind::After => hooks::run(ctx).boxed(),
        StepKind::BeforeNode | StepKind::AfterNode => crate::health::run_hook(ctx).boxed(),
        StepKind::Health | StepKind::HealthAfter => crate::health::run_checks(ctx).boxed(),
        StepKind::Compact => defragment::compact(ctx).boxed(),
        StepKind::Defragment => defragment::defragment(ctx).boxed(),
        StepKind::Disarm => defragment::disarm(ctx).boxed(),
        StepKind::ByHand => migration::record_manual_step(ctx).boxed(),
        StepKind::Inspect => migration::inspect(ctx).boxed(),
        StepKind::Measure => migration::measure_probes(ctx).boxed(),
        StepKind::Query => crate::needed::query(ctx).boxed(),
        StepKind::Select => crate::needed::select(ctx).boxed(),
        StepKind::QueryAfter => crate::needed::query_after(ctx).boxed(),
        StepKind::Versions => upgrade::check_versions(ctx).boxed(),
        StepKind::Fetch => upgrade::prefetch(ctx).boxed(),
        StepKind::Kubeadm => upgrade::run_kubeadm(ctx).boxed(),
        StepKind::Kubelet => upgrade::upgrade_kubelet(ctx).boxed(),
    }
}
