//! Prepares a run for takeover: restores its settings, and replaces or re-checks what an in-cluster copy
//! cannot be trusted with.

use crate::context::RunContext;
use crate::plan::restore::{self, RestoredSettings};
use crate::plan::{history, rebuild};
use crate::setup::cancel::unless_cancelled;
use crate::setup::plan_input::PlanInput;
use crate::setup::settings::Backends;
use crate::store::checkpoint::Checkpoint;
use crate::store::journal::{self, Journal, Record};
use pitstop_backend::Dialer;
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{Failure, Kind, Plan, RunView, StepKind};
use std::collections::BTreeSet;

/// Opens the journal of a top-level run and applies its specification to `backends`. Also returns the digests
/// of the trusted values. An in-cluster copy is installed only after it is verified and approved.
pub(super) fn open_with_settings(
    backends: &mut Backends,
    reviewed: &Record,
    aborts: bool,
) -> Result<(Journal, Record, BTreeSet<String>), Failure> {
    let first = restore::restore(backends, reviewed, aborts, BTreeSet::new())?;
    if reviewed.approval.as_ref() != Some(&first.review.digest) {
        deny_unapproved(reviewed, &first)?;
    }
    let (journal, record) = open(backends, reviewed)?;
    // The file may have changed between the review and taking its lock.
    let restored = restore::restore(backends, &record, aborts, first.trusted)?;
    deny_unapproved(&record, &restored)?;
    backends.probes = backends.probes.with_addresses(restored.probes, &backends.cluster, &Dialer::tcp());
    backends.settings = restored.settings;
    backends.apply_host_access();
    Ok((journal, record, restored.trusted))
}

/// Like [`open_with_settings`], but takes no setting from the journal, so that nothing needs an approval.
pub(super) fn open_verified(
    backends: &Backends,
    reviewed: &Record,
) -> Result<(Journal, Record, BTreeSet<String>), Failure> {
    history::verify(reviewed, backends)?;

    // Reverting any other change would write values from the journal to the cluster.
    let children = journal::read_node_runs(reviewed);
    let mut changes =
        std::iter::once(reviewed).chain(&children).flat_map(|it| &it.checkpoint.edits.pending_reverts);
    if let Some(change) = changes.find(|change| restore::needs_approval(change, reviewed, &backends.settings))
    {
        bail!(
            Denied,
            "run {} has a change that a user must undo: {}",
            reviewed.header.run,
            change.describe()
        );
    }

    let (journal, record) = open(backends, reviewed)?;
    Ok((journal, record, BTreeSet::new()))
}

fn open(backends: &Backends, reviewed: &Record) -> Result<(Journal, Record), Failure> {
    let (journal, mut record) = match &reviewed.copy {
        Some(copy) => Journal::reopen(&copy.install(&backends.settings.state_dir)?)?,
        None => Journal::reopen(&reviewed.path)?,
    };
    record.cluster_nodes = reviewed.cluster_nodes.clone();
    Ok((journal, record))
}

fn deny_unapproved(record: &Record, restored: &RestoredSettings) -> Result<(), Failure> {
    if restored.review.unapproved.is_empty() {
        return Ok(());
    }
    Err(restore::approval_required(record, &restored.review)
        .with_hint("resume or abort it again to review them"))
}

/// Returns the plan and view of `record`, with rebuilt steps if it is imported. Returns `None` if it has no
/// plan.
pub fn verified_plan(backends: &Backends, record: &Record) -> Result<Option<(Plan, RunView)>, Failure> {
    let (Some(mut plan), Some(mut view)) = (record.plan().cloned(), record.view.clone()) else {
        return Ok(None);
    };
    if record.is_imported() {
        let directory = journal::directory(&backends.settings.state_dir);
        let roll =
            record.header.parent.as_ref().map(|roll| journal::read_node_run(&directory, roll)).transpose()?;
        plan.steps = rebuild::rebuild_steps(record, roll.flatten().as_ref(), backends)?;
        for (shown, step) in view.steps.iter_mut().zip(&plan.steps) {
            shown.step = step.clone();
        }
    }
    Ok(Some((plan, view)))
}

/// Schedules the checks that an imported journal could otherwise skip, and drops the local paths that it
/// names.
pub(super) fn distrust(plan: &Plan, course: &mut [OnResume], checkpoint: &mut Checkpoint) {
    let will_run = |kind: StepKind| {
        let mut steps = plan.steps.iter().zip(course.iter());
        steps.any(|(step, action)| {
            step.kind == kind && step.not_applicable.is_none() && *action != OnResume::Keep
        })
    };

    let will_back_up = will_run(StepKind::Backup);
    let will_reboot = will_run(StepKind::Reboot);
    checkpoint.rechecked = None;
    for archive in &mut checkpoint.backup.archives {
        archive.is_temporary = false;
    }
    if will_back_up {
        // The backup step would encrypt, upload and delete these files.
        checkpoint.backup.snapshot = None;
        checkpoint.backup.archive = None;
        checkpoint.backup.other_snapshots.clear();
    }

    for (step, action) in plan.steps.iter().zip(course) {
        let is_repeated = match step.kind {
            StepKind::Residual => will_reboot,
            kind => kind == StepKind::Drain && plan.kind == Kind::Drain,
        };
        if is_repeated && *action == OnResume::Keep {
            *action = OnResume::Recheck;
        }
    }
}

/// Checks an imported journal against the live cluster, and replaces the node address that it recorded.
pub(super) async fn check_imported(shared: &RunContext, record: &Record) -> Result<(), Failure> {
    let backends = &shared.backends;
    let fetch = Box::pin(PlanInput::fetch_with_retry(backends.clone()));
    // If the run is interrupted, its first step notices that and changes nothing.
    let Some(facts) = unless_cancelled(&shared.stop, fetch).await.transpose()? else { return Ok(()) };
    if record.header.parent.is_none() {
        history::check_against_cluster(record, backends, &facts.cluster)?;
    }

    shared.save(|checkpoint| {
        if let Some(saved) = &mut checkpoint.node
            && let Some(live) = facts.cluster.nodes.get(&saved.name)
        {
            saved.address = live.address.clone();
            saved.addresses = live.addresses.clone();
        }
    })
}
