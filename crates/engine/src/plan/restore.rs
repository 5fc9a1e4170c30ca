//! Merges a run's specification with the local configuration, and decides what needs the user's approval.

use super::added_safeguards::find_unapplied;
use super::history;
use crate::setup::health_options::disrupts_nodes;
use crate::setup::service::CommandSpec;
use crate::setup::settings::{Backends, Settings};
use crate::store::journal::{self, Record};
use crate::store::spec::slot::{SpecArgs, SpecSlot, SpecValue};
use crate::store::spec::{RunSpec, StoredProbe, details, escape, invalid_copy, with_node_steps};
use pitstop_backend::host::Via;
use pitstop_backend::kube::HostPodOptions;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::workload::scaling::is_surge;
use pitstop_domain::health::probe::ProbePace;
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::run::review::TakeoverReview;
use pitstop_domain::run::undo::plan_undo;
use pitstop_domain::{
    Change, Failure, FailureKind, Outcome, Plan, ProbeSpec, ProbeTarget, RunView, StepKind, StepState,
    TemporaryChange,
};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::path::Path;

/// The settings for resuming or aborting a run. They may be used only once everything in `review.unapproved`
/// is approved.
pub(crate) struct RestoredSettings {
    pub settings: Settings,
    /// The run's probes that are not configured locally.
    pub probes: Vec<ProbeSpec>,
    pub review: TakeoverReview,
    /// Digests of the values that are trusted once the review is approved.
    pub trusted: BTreeSet<String>,
    /// Whether the run would go without a hook, a check or a wait that is configured here.
    pub ignores_local: bool,
}

/// Describes what resuming (or, with `aborts`, aborting) `record` on this machine would do. Changes nothing.
///
/// # Errors
/// Fails if the in-cluster copy is inconsistent, or if the run needs a value that only local configuration
/// can supply.
pub fn review(backends: &Backends, record: &Record, aborts: bool) -> Result<TakeoverReview, Failure> {
    restore(backends, record, aborts, BTreeSet::new()).map(|restored| restored.review)
}

/// Builds the error for a review that has not been approved.
pub fn approval_required(record: &Record, review: &TakeoverReview) -> Failure {
    let run = &record.header.run;
    let message = match record.approval {
        Some(_) => format!("the approval does not match what run {run} would do now"),
        None => format!(
            "run {run} needs approval for values from its in-cluster copy that are not configured here"
        ),
    };
    review.unapproved.iter().fold(Failure::new(FailureKind::Denied, message), Failure::with_cause)
}

/// Restores the settings of a run. `trusted` holds the digests of additional approved values.
pub(crate) fn restore(
    backends: &Backends,
    record: &Record,
    aborts: bool,
    mut trusted: BTreeSet<String>,
) -> Result<RestoredSettings, Failure> {
    let (Some(plan), Some(view)) = (record.plan(), &record.view) else {
        bail!(Local, "{} contains no plan", record.path.display());
    };

    if record.is_imported() {
        history::verify(record, backends)?;
    }
    trusted.extend(trusted_earlier(record, backends)?);

    let spec = RunSpec::of(record, plan, backends);
    let mut merge = SpecMerge {
        record,
        plan,
        aborts,
        is_own: is_own(record, &backends.settings),
        pending: pending_steps(record, plan, view, aborts),
        missing: Vec::new(),
        out: RestoredSettings {
            settings: backends.settings.clone(),
            probes: Vec::new(),
            review: TakeoverReview::default(),
            ignores_local: false,
            trusted,
        },
    };

    if record.is_imported() {
        merge.out.review.details = details::describe(record, plan, &spec);
    }
    for slot in SpecSlot::used_by(plan) {
        merge.slot(slot, spec.values.get(&slot)).map_err(|reason| invalid_copy(record, &reason))?;
    }

    merge.options(&spec);
    merge.health(&spec);
    merge.host_access(&spec);
    merge.targets(&spec);

    if !aborts {
        merge.probes(&spec, backends);
        for unapplied in find_unapplied(backends, record) {
            merge.out.review.lacks_safeguard |= unapplied.is_ahead;
            merge.note(unapplied.text);
        }
    }
    merge.finish()
}

/// Returns whether a user must approve reverting `change` if only an in-cluster copy records it.
///
/// No user is there for a Job, and only its chart can let it scale workloads. So it ends what can be a surge
/// of its drains, which never takes a workload's last pod.
pub(crate) fn needs_approval(change: &TemporaryChange, record: &Record, settings: &Settings) -> bool {
    let can_be_surge = match change {
        TemporaryChange::NodesMarked { .. } | TemporaryChange::HostPod { .. } => return false,
        TemporaryChange::BudgetChanged { .. } => false,
        // Its undo only sets the time of a restart, which is a rollout by the workload's own strategy.
        TemporaryChange::Restarting { .. } => true,
        TemporaryChange::OwnerScaled { before, ours, .. } => is_surge(*before, *ours),
        // The minimum is raised from the current count, which can be far above the earlier minimum.
        TemporaryChange::HpaRaised { before, ours, .. } => before.unwrap_or(1) < *ours,
    };
    let has_surges = record.view.as_ref().is_some_and(|view| view.drain.surge);
    !(can_be_surge && has_surges && settings.runner.is_some())
}

/// Older versions did not mark the copies that they installed, so their journals count as local only if this
/// user started them.
fn is_own(record: &Record, settings: &Settings) -> bool {
    !record.is_imported() && (record.header.spec.is_some() || record.header.holder == settings.holder)
}

/// Returns the digests that this machine's own journal of the run vouches for.
fn trusted_earlier(record: &Record, backends: &Backends) -> Result<BTreeSet<String>, Failure> {
    let directory = journal::directory(&backends.settings.state_dir);
    let read_local = |_| journal::read_node_run(&directory, &record.header.run).ok().flatten();
    let replaced = record.copy.as_ref().and_then(read_local);
    let is_selection_of = |local: &Record| {
        local.awaits_selection() && record.header.nodes.iter().all(|node| local.header.nodes.contains(node))
    };
    if replaced
        .as_ref()
        .is_some_and(|local| local.header.nodes != record.header.nodes && !is_selection_of(local))
    {
        return Err(invalid_copy(record, "its nodes differ from this machine's journal of the run"));
    }

    let local = replaced.as_ref().unwrap_or(record);
    let mut trusted: BTreeSet<String> =
        local.later_headers.iter().flat_map(|header| header.origin.approved().cloned()).collect();
    if let Some(spec) = local.header.spec.as_ref().filter(|_| !local.is_imported()) {
        trusted.extend(spec.values.iter().map(|(slot, value)| digest(&slot_item(*slot, value))));
        trusted.extend(spec.hosts.iter().map(|hosts| digest(&host_pod_item(&hosts.pod))));
        trusted.extend(spec.probes.iter().map(|probe| digest(&probe_item(probe))));
        trusted.extend(spec.health.items().iter().map(|item| digest(item)));
    }
    Ok(trusted)
}

/// Returns the kinds of the steps that still have to be started.
fn pending_steps(record: &Record, plan: &Plan, view: &RunView, aborts: bool) -> BTreeSet<StepKind> {
    if aborts {
        let kinds = plan_undo(view).steps.into_iter().map(|step| step.kind);
        // The undo of a node run may include that node's hook.
        let kinds = kinds.map(|kind| if kind == StepKind::NodeRun { StepKind::AfterNode } else { kind });
        return kinds.filter(|kind| matches!(kind, StepKind::After | StepKind::AfterNode)).collect();
    }

    // A patch that was started is only followed; one that failed would be started again.
    let is_followed = |index: usize, state: &StepState| {
        let mut changes = record.changes.iter().filter(|announced| announced.step == index);
        changes.any(|announced| matches!(announced.change, Change::Patch { .. }))
            && !matches!(state, StepState::Ended(Outcome::Failed(_), _))
    };
    let steps = view.steps.iter().zip(record.course()).enumerate().filter(|(index, (step, action))| {
        *action != OnResume::Keep
            && step.step.not_applicable.is_none()
            && !(step.step.kind == StepKind::Patch && is_followed(*index, &step.state))
    });
    with_node_steps(plan, steps.map(|(_, (step, _))| step.step.kind))
}

/// Returns 128 bits of the SHA-256 digest, in hex.
fn digest(text: &str) -> String {
    Sha256::digest(text)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn slot_item(slot: SpecSlot, value: &SpecValue) -> String {
    format!("{}: {}", slot.labels().0, value.line())
}

fn host_pod_item(pod: &HostPodOptions) -> String {
    format!("privileged host pods: image {} in namespace {}", pod.image, pod.namespace)
}

fn probe_item(probe: &StoredProbe) -> String {
    format!("probe: {}", probe.address)
}

struct SpecMerge<'a> {
    record: &'a Record,
    plan: &'a Plan,
    aborts: bool,
    /// Whether the journal was written on this machine, which makes all its values trusted.
    is_own: bool,
    pending: BTreeSet<StepKind>,
    /// Values that the run needs and that only local configuration can supply.
    missing: Vec<String>,
    out: RestoredSettings,
}

impl SpecMerge<'_> {
    fn note(&mut self, text: String) {
        self.out.review.details.push(text);
    }

    fn is_trusted(&self, item: &str) -> bool {
        self.is_own || self.out.trusted.contains(&digest(item))
    }

    /// Records that the run will use `item`, which needs approval unless it is configured locally or already
    /// trusted.
    fn require(&mut self, item: String, is_local: bool) {
        if !is_local && !self.is_trusted(&item) {
            self.out.review.unapproved.push(item.clone());
        } else if self.record.is_imported() {
            self.note(item.clone());
        }
        self.out.trusted.insert(digest(&item));
    }

    fn slot(&mut self, slot: SpecSlot, value: Option<&SpecValue>) -> Result<(), String> {
        let (label, key) = slot.labels();
        let local = slot.get(&self.out.settings, self.plan);
        let is_pending = self.pending.contains(&slot.step());
        let matching = local.clone().filter(|local| value.is_some_and(|value| value.matches(&local.argv)));
        let chosen = match (value, matching) {
            (Some(value), Some(local)) => Some(CommandSpec { timeout: value.timeout, ..local }),
            (Some(value), None) => {
                let is_complete = matches!(value.args, SpecArgs::Plain(_));
                let item = slot_item(slot, value);
                if !is_complete && is_pending {
                    self.missing.push(format!("{item}; the journal does not store it in full, so set {key}"));
                }
                (is_complete && (is_pending || self.is_trusted(&item))).then(|| value.to_patch())
            }
            (None, _) => None,
        };

        if chosen.is_none() && slot.is_safeguard() {
            return Ok(());
        }

        // A roll plans each node when it reaches it, so a hook that was added since applies to the others.
        if value.is_none() && slot.is_hook() {
            self.out.ignores_local |= local.is_some();
            return Ok(());
        }

        let is_local = local.as_ref().map(|local| &local.argv) == chosen.as_ref().map(|chosen| &chosen.argv);
        if let Some(value) = value.filter(|_| is_pending && chosen.is_some()) {
            self.require(slot_item(slot, value), is_local);
        }
        self.out.ignores_local |= local.is_some() && !is_local;

        if let Some(local) = local.filter(|_| is_pending && !is_local) {
            let local = SpecValue::new(slot, local).line();
            self.note(format!("ignoring the local {label}, which the run was not started with: {local}"));
        }
        slot.set(&mut self.out.settings, self.plan, chosen)
    }

    fn options(&mut self, spec: &RunSpec) {
        self.out.ignores_local |= !spec.has_options_of(&self.out.settings);
        let mut added = self.out.settings.components.clone();
        added.retain(|local| spec.components.iter().all(|stored| stored.name != local.name));
        spec.apply_options(&mut self.out.settings);
        self.out.settings.components.extend(added);

        let settings = &mut self.out.settings;
        // A copy must not choose where this machine writes or deletes files.
        if self.is_own {
            settings.backup.has_chosen_dir |= settings.snapshot_dir != Path::new(&spec.snapshot_dir);
            settings.snapshot_dir = spec.snapshot_dir.clone().into();
            settings.backup.keep = spec.snapshots_kept;
        }

        let uses_bmc =
            self.pending.contains(&StepKind::Power) || self.pending.contains(&StepKind::DeleteNode);
        for node in spec.bmc_nodes.iter().filter(|node| uses_bmc && !settings.service.bmc.contains_key(*node))
        {
            self.missing.push(format!("BMC of {node}; set [cluster.CONTEXT.bmc.{node}]"));
        }

        let directory = settings.snapshot_dir.display().to_string();
        if self.pending.contains(&StepKind::Backup) && directory != spec.snapshot_dir {
            self.note(format!("storing snapshots in {directory} instead of {}", spec.snapshot_dir));
        }

        if self.record.header.spec.is_none() && !self.aborts {
            self.note(
                "an older version started this run, so settings missing from its journal (such as kubeadm flags, \
                 checks and components) come from the local configuration"
                    .to_owned(),
            );
        }

        let uses_lock = self.plan.steps.iter().any(|step| step.kind == StepKind::Lock);
        if uses_lock && spec.lease_namespace != self.out.settings.lease_namespace {
            let namespace = &spec.lease_namespace;
            self.missing
                .push(format!("lock namespace: {namespace}; set [cluster.CONTEXT] maintenance_namespace"));
        }
    }

    fn health(&mut self, spec: &RunSpec) {
        let mut options = self.out.settings.service.health.clone();
        let merged = spec.health.merge(&mut options, self.is_own);
        if self.aborts {
            // An abort runs no checks and needs no approval. Silences that it cannot end expire.
            let is_usable = |(item, is_local): &(String, bool)| *is_local || self.is_trusted(item);
            if merged.missing.is_empty() && merged.required.iter().all(is_usable) {
                self.out.settings.service.health.monitoring = options.monitoring;
            }
            return;
        }

        self.out.settings.service.health = options;
        self.missing.extend(merged.missing);
        if disrupts_nodes(self.plan) {
            self.out.review.details.extend(merged.notes);
        }
        for (item, is_local) in merged.required {
            self.require(item, is_local);
        }
        self.out.ignores_local |= !merged.ignored.is_empty();

        for item in merged.ignored {
            self.note(format!("ignoring a local setting that the run was not started with: {item}"));
        }
    }

    /// Restores the run's transport, unless `--via` overrides it. The image of a host pod runs as root on the
    /// nodes, so it needs approval like a command. A Job reaches hosts as its own configuration says, because
    /// it has no other way.
    fn host_access(&mut self, spec: &RunSpec) {
        let is_job = self.out.settings.runner.is_some();
        let Some(stored) = spec.hosts.as_ref().filter(|_| !is_job) else { return };
        let mut access = self.out.settings.service.hosts.clone();
        if !access.is_forced {
            access.via = stored.via;
        }

        let rules = self.plan.kind.rules();
        if access.via == Via::Pod && stored.via == Via::Pod && rules.uses_hosts {
            let item = host_pod_item(&stored.pod);
            // An abort rarely needs a pod, and must not wait for an approval.
            if !self.aborts || self.is_trusted(&item) {
                self.require(item, stored.pod == access.pod);
                access.pod = stored.pod.clone();
            }
        }
        self.out.settings.service.hosts = access;
    }

    /// Requires approval for built-in operations on contexts and objects that the copy names.
    fn targets(&mut self, spec: &RunSpec) {
        if !self.record.is_imported() {
            return;
        }

        if let Some(context) = spec.request.to.as_ref().filter(|_| !self.aborts) {
            self.require(format!("a health check and a comparison against context {context}"), false);
        }
        if let Some(chosen) = self.plan.resolve.as_ref().filter(|_| !self.aborts) {
            let pods = join(chosen.targets.iter().map(|target| &target.pod), ", ");
            self.require(format!("remedy {} for PDB {}: {pods}", chosen.remedy, chosen.budget), false);
        }

        let children = journal::read_node_runs(self.record);
        let records = std::iter::once(self.record).chain(&children);
        for change in records.flat_map(|record| &record.checkpoint.edits.pending_reverts) {
            if needs_approval(change, self.record, &self.out.settings) {
                self.require(format!("undo a temporary change: {}", change.describe_with_command()), false);
            }
        }
    }

    fn probes(&mut self, spec: &RunSpec, backends: &Backends) {
        let added = self.record.last_header().probes.iter().filter_map(|text| ProbeTarget::parse(text).ok());
        let added: Vec<StoredProbe> = added.map(|target| StoredProbe::new(&ProbeSpec::new(target))).collect();
        let mut seen = BTreeSet::new();
        for stored in spec.probes.iter().chain(&added).filter(|stored| seen.insert(&stored.address)) {
            if backends.probes.specs().any(|local| local.target.redacted() == stored.address) {
                self.require(probe_item(stored), true);
            } else if let Some(probe) = stored.to_probe() {
                self.require(probe_item(stored), false);
                // A copy must not choose the request rate.
                let pace = if self.is_own { probe.pace } else { ProbePace::default() };
                self.out.probes.push(ProbeSpec { pace, ..probe });
            } else {
                let address = &stored.address;
                self.note(format!(
                    "skipping probe {address}: its full address is not stored, so pass --probe"
                ));
            }
        }
    }

    fn finish(mut self) -> Result<RestoredSettings, Failure> {
        let run = &self.record.header.run;
        // A missing hook must not keep an abort from uncordoning; its step fails and is reported as not run.
        let spec = self.record.header.spec.as_ref();
        let is_same_lock = spec.is_none_or(|spec| spec.lease_namespace == self.out.settings.lease_namespace);
        if !(self.missing.is_empty() || self.aborts && is_same_lock) {
            let failure =
                failure!(Denied, "run {run} needs settings that are missing or different on this machine")
                    .with_hint("configure them as they were when the run started, then retry");
            return Err(self.missing.iter().map(|line| escape(line)).fold(failure, Failure::with_cause));
        }

        let review = &mut self.out.review;
        review.details.extend(self.missing.iter().map(|line| format!("cannot run the {line}")));
        review.digest = digest(&format!("{:?}", (run, self.aborts, &review.details, &review.unapproved)));
        for line in review.details.iter_mut().chain(&mut review.unapproved) {
            *line = escape(line);
        }
        Ok(self.out)
    }
}
