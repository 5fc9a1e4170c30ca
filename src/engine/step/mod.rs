//! Step implementations, with one module per step kind or group of related kinds.
//!
//! A step reads before it writes, journals each change before making it, verifies the effect and returns a summary. It
//! may be dropped at any await point, since the journal already records what it started.

pub(super) mod aftermath;
pub(super) mod back;
pub(super) mod backup;
pub(super) mod by_hand;
pub(super) mod command;
pub(super) mod components;
pub(super) mod cordon;
pub(super) mod defragment;
pub(super) mod drain;
pub(super) mod gates;
pub(super) mod hooks;
pub(super) mod leader;
pub(super) mod lock;
pub(super) mod marks;
pub(super) mod node_check;
pub(super) mod patch;
pub(super) mod power;
pub(super) mod predict;
pub(super) mod preflight;
pub(super) mod presence;
pub(super) mod reboot;
pub(super) mod reboot_check;
pub(super) mod recheck;
pub(super) mod replace;
pub(super) mod residual;
pub(super) mod restore;
pub(super) mod settle;
pub(super) mod upgrade;
pub(super) mod verify;

pub(super) use lock::take_of_run as take_lock_of_run;
pub(super) use marks::take_mark;

use super::job::{Job, StepEnding};
use super::{resolve, roll};
use crate::domain::plan::{Kind, StepKind};
use futures::FutureExt;
use futures::future::BoxFuture;

/// Executes the step in `ctx`, dispatching on its kind.
pub fn perform(job: &Job) -> BoxFuture<'_, StepEnding> {
    match job.step.kind {
        StepKind::Preflight if job.shared.plan.kind == Kind::Defrag => defragment::preflight(job).boxed(),
        StepKind::Preflight => preflight::preflight(job).boxed(),
        StepKind::Lock if job.shared.plan.kind == Kind::Defrag => defragment::lock(job).boxed(),
        StepKind::Lock => lock::take(job).boxed(),
        StepKind::Backup => backup::backup(job).boxed(),
        StepKind::Predict if job.shared.plan.kind == Kind::Roll => roll::predict(job).boxed(),
        StepKind::Predict => predict::predict(job).boxed(),
        StepKind::Cordon => cordon::cordon(job).boxed(),
        StepKind::MoveLeader => leader::move_away(job).boxed(),
        StepKind::Drain => drain::drain(job).boxed(),
        StepKind::Residual => residual::residual(job).boxed(),
        StepKind::Patch => patch::patch(job).boxed(),
        StepKind::Power => power::cut(job).boxed(),
        StepKind::Recheck => recheck::recheck(job).boxed(),
        StepKind::Reboot => reboot::reboot(job).boxed(),
        StepKind::Down => reboot::down(job).boxed(),
        StepKind::Back => back::back(job).boxed(),
        StepKind::Verify => verify::verify(job).boxed(),
        StepKind::Uncordon if job.shared.plan.kind == Kind::Resolve => resolve::skip_node(job).boxed(),
        StepKind::Uncordon => cordon::uncordon(job).boxed(),
        StepKind::Settle => settle::settle(job).boxed(),
        StepKind::Unlock => lock::give_back(job).boxed(),
        StepKind::Diagnose => resolve::diagnose(job).boxed(),
        StepKind::Remedy => resolve::remedy(job).boxed(),
        StepKind::Aftermath if job.shared.plan.kind == Kind::Resolve => resolve::aftermath(job).boxed(),
        StepKind::Aftermath => aftermath::wait(job).boxed(),
        StepKind::Restore => restore::restore(job).boxed(),
        StepKind::Clear => lock::clear(job).boxed(),
        StepKind::Taint => marks::mark(job).boxed(),
        StepKind::Turn => roll::put_back_turn(job).boxed(),
        StepKind::Command => command::run(job).boxed(),
        StepKind::Components => components::look(job).boxed(),
        StepKind::RemoveMember => replace::remove(job).boxed(),
        StepKind::DeleteNode => replace::delete(job).boxed(),
        StepKind::Provision => replace::provision(job).boxed(),
        StepKind::Join => replace::join(job).boxed(),
        StepKind::Untaint => marks::take_away(job).boxed(),
        StepKind::Before | StepKind::After => hooks::run(job).boxed(),
        StepKind::Compact => defragment::compact(job).boxed(),
        StepKind::Defragment => defragment::defragment(job).boxed(),
        StepKind::Disarm => defragment::disarm(job).boxed(),
        StepKind::ByHand => by_hand::done(job).boxed(),
        StepKind::Inspect => by_hand::inspect(job).boxed(),
        StepKind::Measure => by_hand::measure(job).boxed(),
        StepKind::Versions => upgrade::look(job).boxed(),
        StepKind::Fetch => upgrade::fetch(job).boxed(),
        StepKind::Kubeadm => upgrade::kubeadm(job).boxed(),
        StepKind::Kubelet => upgrade::kubelet(job).boxed(),
    }
}
