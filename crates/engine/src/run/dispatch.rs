//! Calls the implementation of each kind of step.

use crate::check::gate::etcd::etcd_samples::keep_sampling;
use crate::context::{StepContext, StepResult};
use crate::run::roll;
use crate::step::boot::{endpoint_outage, needed};
use crate::step::checks::operator_wait::head_start;
use crate::step::checks::{cluster_check, hooks, settle, workload_recovery};
use crate::step::checks::{health, operator_wait, pod_network};
use crate::step::drain;
use crate::step::drain::{cordon, pod_wait, predict};
use crate::step::edit::restore;
use crate::step::etcd::{backup, leader};
use crate::step::guard::{preflight, recheck, residual};
use crate::step::node::{lock, stale_marks, taint};
use crate::step::repair::{defragment, migration, replace};
use crate::step::resolve;
use crate::step::service::{command, node_return, patch, power, reboot, upgrade, verify};
use futures::FutureExt;
use futures::future::BoxFuture;
use pitstop_domain::{GateId, Kind, StepKind};

/// Executes a step, after it has repeated outdated health checks and updated the silence for the step's node.
pub(crate) async fn execute_step(ctx: &StepContext) -> StepResult {
    health::unplanned::check_before(ctx).boxed().await?;
    health::recheck_if_stale(ctx).boxed().await?;
    health::update_silences(ctx).boxed().await;

    let outcome = execute(ctx).await?;
    health::unplanned::check_after(ctx).boxed().await?;
    Ok(outcome)
}

/// Executes the step in `ctx`.
pub fn execute(ctx: &StepContext) -> BoxFuture<'_, StepResult> {
    async move {
        crate::context::host_access::prepare_step(ctx).boxed().await?;
        stale_marks::remove_if_due(ctx).boxed().await;
        let Some(node) = endpoint_outage::node_at_risk(ctx) else {
            return dispatch_while_observing(ctx).await;
        };
        tokio::select! {
            biased;
            result = dispatch_while_observing(ctx) => result,
            never = endpoint_outage::watch(ctx, node).boxed() => match never {},
        }
    }
    .boxed()
}

/// Dispatches the step. Until the recovery of a roll's node has ended, observes the owners that it then waits for.
fn dispatch_while_observing(ctx: &StepContext) -> BoxFuture<'_, StepResult> {
    // The recovery's own wait for the owners reads them itself.
    if ctx.step.kind == StepKind::WorkloadRecovery {
        return dispatch_while_sampling(ctx);
    }
    observing_owners(ctx, dispatch_while_sampling(ctx))
}

fn observing_owners<'a>(ctx: &'a StepContext, work: BoxFuture<'a, StepResult>) -> BoxFuture<'a, StepResult> {
    if !head_start::is_due(ctx) {
        return work;
    }
    Box::pin(async move {
        tokio::select! {
            biased;
            result = work => result,
            never = head_start::keep_observing(ctx).boxed() => match never {},
        }
    })
}

/// Dispatches the step. If the run checks etcd, samples it during the steps that wait before a check.
fn dispatch_while_sampling(ctx: &StepContext) -> BoxFuture<'_, StepResult> {
    use StepKind as S;

    let waits = matches!(
        ctx.step.kind,
        S::Drain | S::Residual | S::Patch | S::Verify | S::Settle | S::WorkloadRecovery | S::Components
    );

    let checks_etcd = || ctx.shared.plan.steps.iter().any(|step| step.gates.contains(&GateId::EtcdHealthy));
    let etcd = match &ctx.backends().etcd {
        Some(etcd) if waits && checks_etcd() => etcd,
        _ => return dispatch(ctx),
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
        StepKind::Predict if ctx.shared.plan.kind == Kind::Roll => {
            crate::plan::roll_forecast::predict(ctx).boxed()
        }
        StepKind::Predict => Box::pin(async move {
            operator_wait::before_cordon(ctx).boxed().await?;
            predict::predict(ctx).boxed().await
        }),
        StepKind::Cordon => Box::pin(async move {
            // Without a drain, there was no forecast.
            if ctx.shared.plan.drain.skip {
                operator_wait::before_cordon(ctx).boxed().await?;
            }
            pod_network::refresh(ctx).boxed().await?;
            workload_recovery::relapse::before_cordon(ctx).boxed().await?;
            cordon::cordon(ctx).boxed().await
        }),
        StepKind::WaitForPods => pod_wait::wait_for_pods(ctx).boxed(),
        StepKind::MoveLeader => leader::move_leader(ctx).boxed(),
        StepKind::Drain if ctx.shared.plan.resolve.is_some() => resolve::drain(ctx).boxed(),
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
        StepKind::WorkloadRecovery => Box::pin(async move {
            let outcome = observing_owners(ctx, workload_recovery::wait_for_recovery(ctx).boxed()).await?;
            operator_wait::after_recovery(ctx, outcome).boxed().await
        }),
        StepKind::Restore => restore::revert_changes(ctx).boxed(),
        StepKind::Clear => lock::clear(ctx).boxed(),
        StepKind::Taint => taint::taint_pending(ctx).boxed(),
        StepKind::NodeRun => roll::undo_node_run(ctx).boxed(),
        StepKind::Command => command::run(ctx).boxed(),
        StepKind::Components => Box::pin(async move {
            let outcome = cluster_check::check_cluster(ctx).boxed().await?;
            workload_recovery::relapse::at_end(ctx, outcome).boxed().await
        }),
        StepKind::RemoveMember => replace::remove_members(ctx).boxed(),
        StepKind::DeleteNode => replace::delete_node_object(ctx).boxed(),
        StepKind::Provision => replace::provision(ctx).boxed(),
        StepKind::Join => replace::wait_for_join(ctx).boxed(),
        StepKind::Untaint => taint::untaint_remaining(ctx).boxed(),
        StepKind::Before | StepKind::After => hooks::run(ctx).boxed(),
        StepKind::BeforeNode | StepKind::AfterNode => health::run_hook(ctx).boxed(),
        StepKind::Health | StepKind::HealthAfter => health::run_checks(ctx).boxed(),
        StepKind::Compact => defragment::compact(ctx).boxed(),
        StepKind::Defragment => defragment::defragment(ctx).boxed(),
        StepKind::Disarm => defragment::disarm(ctx).boxed(),
        StepKind::ByHand => migration::record_manual_step(ctx).boxed(),
        StepKind::Inspect => migration::inspect(ctx).boxed(),
        StepKind::Measure => migration::measure_probes(ctx).boxed(),
        StepKind::Query => needed::query(ctx).boxed(),
        StepKind::Select => crate::plan::select::select(ctx).boxed(),
        StepKind::QueryAfter => needed::query_after(ctx).boxed(),
        StepKind::Versions => upgrade::check_versions(ctx).boxed(),
        StepKind::Fetch => upgrade::prefetch(ctx).boxed(),
        StepKind::Kubeadm => upgrade::run_kubeadm(ctx).boxed(),
        StepKind::Kubelet => upgrade::upgrade_kubelet(ctx).boxed(),
    }
}
