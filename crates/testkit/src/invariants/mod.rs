//! Checks pitstop's safety guarantees against the history of a cluster. docs/concepts/safety.md lists them.

mod evidence;
mod programs;
mod remedies;
mod reports;
mod retries;
mod screen;
mod summary;

use crate::history::{
    Entry, Fact, Goal, MachineState, Mark, NodeState, ProcessNumber, Report, RunNumber, Write,
};
use pitstop::sim::machine::Disruption;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A fault that is younger than this may have arrived after the final check.
const UNSEEN: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub at: Duration,
    /// The invariant and the way in which it was broken, as `INVARIANT/VARIANT`.
    pub class: String,
    pub detail: String,
}

/// A value, and since when it has held.
struct Since<T>(T, Duration);

struct Setting {
    /// The value that a user last gave it.
    wanted: String,
    current: String,
}

struct Run {
    goal: Goal,
    /// The confirmed nodes, with the number of reboots that each had by then.
    nodes: BTreeMap<String, u32>,
    max_unavailable: Option<usize>,
    has_skipped: bool,
    /// The nodes that may be in progress although rolls are paused.
    begun_before_pause: BTreeSet<String>,
    /// The newest process that has changed anything, unless an older one has acquired the lock since.
    driver: ProcessNumber,
    former_drivers: BTreeSet<ProcessNumber>,
    final_report: Option<(ProcessNumber, Report)>,
    /// The marks that were on each node at the final report, and have been there since.
    checked_marks: BTreeMap<String, BTreeSet<Mark>>,
}

#[derive(Default)]
struct Checker {
    now: Duration,
    nodes: BTreeMap<String, NodeState>,
    schedulable_since: BTreeMap<String, Duration>,
    machines: BTreeMap<String, Since<MachineState>>,
    pods: BTreeMap<String, Since<String>>,
    host_pods: BTreeSet<String>,
    settings: BTreeMap<String, Setting>,
    surgeable: Vec<String>,
    is_locked: bool,
    locking_run: Option<String>,
    is_paused: bool,
    /// The nodes with the exclude label, and whether it came too early for a roll to have missed it.
    excluded: BTreeMap<String, bool>,
    /// The process that wrote the lock last.
    lock_owner: Option<Since<ProcessNumber>>,
    former_lock_owners: BTreeSet<ProcessNumber>,
    foreign_cordons: BTreeSet<String>,
    /// The workers whose Node was deleted without a replacement, as in a scale-down.
    scaled_down: BTreeSet<String>,
    /// For each node, the boots in which its host accepted a reboot.
    reboot_requests: BTreeMap<String, BTreeSet<u32>>,
    /// For each node and run ID, the boot in which the host accepted that run's reboot.
    rebooted_by: BTreeMap<(String, String), u32>,
    needs: BTreeMap<String, usize>,
    upgraded: BTreeSet<String>,
    defragmented: BTreeSet<String>,
    drained: BTreeSet<String>,
    full_drains: BTreeSet<RunNumber>,
    runs: BTreeMap<RunNumber, Run>,
    processes: BTreeMap<ProcessNumber, RunNumber>,
    started: BTreeMap<ProcessNumber, Duration>,
    last_writes: BTreeMap<ProcessNumber, Duration>,
    completed: BTreeSet<ProcessNumber>,
    programs: programs::Programs,
    remedies: remedies::Remedies,
    configuration: retries::Configuration,
    evidence: evidence::Evidence,
    violations: Vec<Violation>,
    compared: BTreeSet<&'static str>,
}

pub struct Verdict {
    pub violations: Vec<Violation>,
    /// The invariants that had something to compare, and so could have failed.
    pub compared: BTreeSet<&'static str>,
}

/// Returns the first violation of each class. Without any `Fact::Confirmed`, only the state at each
/// disruption is checked.
pub fn check(entries: &[Entry]) -> Vec<Violation> {
    judge(entries).violations
}

/// Like [`check`], and also reports which invariants applied.
pub fn judge(entries: &[Entry]) -> Verdict {
    let mut checker = Checker::default();
    for entry in entries {
        checker.now = entry.at;
        checker.apply(&entry.fact);
    }
    checker.violations.extend(summary::check(entries, &mut checker.compared));
    Verdict { violations: checker.violations, compared: checker.compared }
}

impl Checker {
    fn violate(&mut self, class: &str, detail: String) {
        if self.violations.iter().all(|violation| violation.class != class) {
            self.violations.push(Violation { at: self.now, class: class.to_owned(), detail });
        }
    }

    fn is_seen(&self, since: Duration) -> bool {
        self.now > since + UNSEEN
    }

    fn runs_of<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Run> {
        self.runs.values().filter(move |run| run.nodes.contains_key(node))
    }

    fn apply(&mut self, fact: &Fact) {
        match fact.clone() {
            Fact::Node { name, state } => self.update_node(name, state),
            Fact::Machine { name, state } => {
                if state.is_up {
                    self.scaled_down.remove(&name);
                }
                self.update_machine(name, state);
            }
            Fact::Pod { name, node: Some(node) } => drop(self.pods.insert(name, Since(node, self.now))),
            Fact::Pod { name, node: None } => drop(self.pods.remove(&name)),
            Fact::HostPod { name, exists: true } => drop(self.host_pods.insert(name)),
            Fact::HostPod { name, exists: false } => drop(self.host_pods.remove(&name)),
            Fact::Setting { name, value } => {
                let initial = Setting { wanted: value.clone(), current: String::new() };
                self.settings.entry(name).or_insert(initial).current = value;
            }
            Fact::SettingEdited { name } => {
                let setting = self.settings.get_mut(&name).expect("a setting");
                setting.wanted = setting.current.clone();
            }
            Fact::Lock { is_held, run } => (self.is_locked, self.locking_run) = (is_held, run),
            Fact::Paused(is_paused) => self.pause(is_paused),
            Fact::Excluded { node } => self.exclude(node),
            Fact::Unjournaled { change } => {
                self.violate("journal/missing", format!("no journal has: {change}"));
            }
            Fact::Panicked { message } => self.violate("recovery/panic", message),
            Fact::Disruption { node, kind } => self.check_disruption(&node, kind),
            Fact::HooksConfigured(has_hooks) => self.configure_hooks(has_hooks),
            Fact::Needs { node, reboots } => drop(self.needs.insert(node, reboots)),
            Fact::RebootQueued { node } => self.queue_reboot(&node),
            Fact::OfferedReboot { node } => self.check_offer(&node),
            Fact::ShownRebootingWithoutIntent { node } => self.check_label(&node),
            Fact::Surgeable(settings) => self.surgeable = settings,
            Fact::StabilityWindow(window) => self.evidence.stability_window = window,
            Fact::HasEtcd(has_etcd) => self.evidence.has_etcd = has_etcd,
            Fact::Verifying { process, node } => drop(self.evidence.verifiers.insert(node, process)),
            Fact::Repeated { run } => self.note_repeat(run),
            Fact::MayResume { run, earlier } => self.count_earlier_work(run, earlier),
            Fact::DrainsAllPods { run } => drop(self.full_drains.insert(run)),
            Fact::UsesStoredSettings(is_stored) => self.configuration.is_stored = is_stored,
            Fact::RanEditedCommand { is_current } => self.check_edited_command(is_current),
            Fact::FailingCheckAdded => self.add_failing_check(),
            Fact::Checked { reports_remedy } => self.check_not_forgotten(reports_remedy),
            Fact::UsedOfTwin(crossed) => self.check_own_cluster(&crossed),
            Fact::NoSnapshot { node } => self.check_snapshot_waived(&node),
            Fact::Application { name, ready, desired } => {
                self.evidence.is_application_whole.insert(name, ready >= desired);
            }
            Fact::Undisturbed(is_undisturbed) => self.evidence.is_undisturbed = is_undisturbed,
            Fact::Ran(program) => self.check_program(program),
            Fact::Removed { node, is_member } => self.check_removal(&node, is_member),
            Fact::Confirmed { run, goal, nodes, max_unavailable } => {
                let reboots = |node| self.machines.get(node).map_or(0, |machine| machine.0.reboots);
                let nodes = nodes.iter().map(|node| (node.clone(), reboots(node))).collect();
                let new = Run {
                    goal,
                    nodes,
                    max_unavailable,
                    has_skipped: false,
                    begun_before_pause: BTreeSet::new(),
                    driver: 0,
                    former_drivers: BTreeSet::new(),
                    final_report: None,
                    checked_marks: BTreeMap::new(),
                };
                self.runs.insert(run, new);
            }
            Fact::Started { process, run } => {
                self.processes.insert(process, run);
                self.started.insert(process, self.now);
            }
            Fact::Wrote { process, sent, write } => self.check_write(process, sent, &write),
            Fact::Skipped { run } => self.runs.get_mut(&run).expect("a run").has_skipped = true,
            Fact::Edited { node, cordons: false } => drop(self.foreign_cordons.remove(&node)),
            // Cordoning a node that is already cordoned changes nothing.
            Fact::Edited { node, .. } if self.nodes[&node].is_cordoned => {}
            Fact::Edited { node, .. } => drop(self.foreign_cordons.insert(node)),
            Fact::Reported { process, report } => self.check_report(process, report),
            Fact::Exited { process, code: 0 } if self.completed.contains(&process) => {
                self.check_success(process);
            }
            Fact::Hung { process } => {
                self.violate("recovery/hang", format!("process {process} does not end"));
            }
            Fact::RemedyStarted { id } => self.start_remedy(id),
            Fact::RemedyEnded { id, has_setting } => self.end_remedy(&id, has_setting),
            Fact::Recovered => self.check_recovery(),
            Fact::Screen(screen) => self.check_screen(&screen),
            Fact::Summarized { .. } | Fact::Exited { .. } | Fact::Note(_) => {}
        }
    }

    fn cordoned_nodes(&self, run: &Run) -> BTreeSet<String> {
        run.nodes.keys().filter(|node| self.nodes[*node].marks.contains(&Mark::Cordon)).cloned().collect()
    }

    fn pause(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        for number in self.runs.keys().copied().collect::<Vec<_>>() {
            let begun = self.cordoned_nodes(&self.runs[&number]);
            self.runs.get_mut(&number).expect("a run").begun_before_pause = begun;
        }
    }

    /// A roll reads the label before it starts a node. So it cannot miss one that was set while it had no
    /// free slot.
    fn exclude(&mut self, node: String) {
        let is_full =
            |run: &Run| run.max_unavailable.is_some_and(|limit| self.cordoned_nodes(run).len() >= limit);
        let is_in_time = !self.drained.contains(&node) && self.runs_of(&node).all(is_full);
        self.excluded.entry(node).or_insert(is_in_time);
    }

    fn check_brakes(&mut self, number: RunNumber, node: &str) {
        let run = self.runs.get_mut(&number).expect("a run");
        let Some(limit) = run.max_unavailable else { return };
        // A node that had started, but was not cordoned yet, looks like one that starts now.
        run.begun_before_pause.insert(node.to_owned());
        if self.is_paused && run.begun_before_pause.len() > limit && !self.drained.contains(node) {
            self.violate("brakes/paused", format!("{node} is started while rolls are paused"));
        }
        if self.excluded.get(node) == Some(&true) {
            self.violate("brakes/excluded", format!("{node} is started although it is excluded"));
        }
    }

    fn update_node(&mut self, name: String, state: NodeState) {
        self.note_readiness(&name, state.is_ready);
        let was_cordoned = self.nodes.get(&name).is_some_and(|node| node.is_cordoned);
        if state.is_cordoned {
            self.schedulable_since.remove(&name);
        } else {
            self.schedulable_since.entry(name.clone()).or_insert(self.now);
            self.programs.begun_without_hooks.remove(&name);
        }
        if was_cordoned && !state.is_cordoned && self.foreign_cordons.remove(&name) {
            self.violate("scope/foreign-cordon", format!("another user's cordon of {name} was removed"));
        }

        if state.marks.contains(&Mark::Cordon) {
            let owner = self.lock_owner.as_ref().map(|owner| self.processes[&owner.0]);
            if let Some(run) = owner.filter(|_| !was_cordoned) {
                self.check_brakes(run, &name);
                self.check_recovered(run, &name);
            }
            self.drained.insert(name.clone());
        }

        if !state.marks.is_empty() && !self.runs.is_empty() && self.runs_of(&name).next().is_none() {
            self.violate("scope/node", format!("{name} was not confirmed, but has {:?}", state.marks));
        }
        for marks in self.runs.values_mut().filter_map(|run| run.checked_marks.get_mut(&name)) {
            marks.retain(|mark| state.marks.contains(mark));
        }
        self.nodes.insert(name, state);
    }

    /// Returns whether the host has accepted a reboot and has not booted since.
    fn is_rebooting(&self, node: &str) -> bool {
        self.reboot_requests.get(node).is_some_and(|boots| boots.contains(&self.machines[node].0.reboots))
    }

    fn check_disruption(&mut self, node: &str, kind: Disruption) {
        let action = match kind {
            Disruption::Reboot => "reboot",
            Disruption::KubeletRestart => "kubelet",
            Disruption::Kubeadm => "kubeadm",
            Disruption::Patch => "patch",
            Disruption::Defragment => "defragmentation",
        };

        if !self.runs.is_empty() && self.runs_of(node).next().is_none() {
            self.violate("scope/host", format!("{action} on {node}, which was not confirmed"));
        }
        if kind == Disruption::Defragment {
            self.defragmented.insert(node.to_owned());
            return self.check_quorum_without(node, action);
        }

        self.check_other_nodes(node, action);
        self.check_hooks_ran(node, action);
        self.check_added_safeguard(action);
        if !self.runs_of(node).any(|run| run.has_skipped || run.goal == Goal::RebootWithPods) {
            self.check_drained(node, action);
        }
        match kind {
            Disruption::Reboot => self.check_reboot(node),
            Disruption::KubeletRestart => drop(self.upgraded.insert(node.to_owned())),
            Disruption::Patch | Disruption::Kubeadm | Disruption::Defragment => {}
        }
    }

    fn check_reboot(&mut self, node: &str) {
        self.compared.insert("one-reboot");
        // The next outage belongs to this reboot.
        self.evidence.returned.remove(node);

        let boot = self.machines[node].0.reboots;
        let confirmations = self.runs_of(node).count();
        let boots = self.reboot_requests.entry(node.to_owned()).or_default();
        boots.insert(boot);

        let mut is_repeated =
            confirmations > 0 && boots.len() > *self.needs.get(node).unwrap_or(&confirmations);
        // Without a record of the confirmations, the lock or the cordon identifies the run.
        if let Some(run) = self.locking_run.clone().or_else(|| self.nodes.get(node)?.run.clone()) {
            is_repeated |= *self.rebooted_by.entry((node.to_owned(), run)).or_insert(boot) != boot;
        }
        if is_repeated {
            self.violate("one-reboot/repeated", format!("{node} is rebooted again by the same run"));
        }
    }

    fn check_other_nodes(&mut self, node: &str, action: &str) {
        let is_control_plane = self.machines[node].0.is_control_plane;
        if is_control_plane {
            self.compared.insert("control-plane");
            self.check_stable_peers(node, action);
        }

        let mut peers = self
            .machines
            .iter()
            .filter(|(name, _)| *name != node && !self.is_removed(name))
            .filter(|(_, machine)| machine.0.is_control_plane == is_control_plane);
        if !is_control_plane {
            let rebooting = peers.filter(|(name, _)| self.is_rebooting(name)).count();
            // The limit belongs to one run.
            if self.runs.len() == 1
                && self.runs.values().any(|run| run.max_unavailable.is_some_and(|limit| rebooting >= limit))
            {
                self.violate("unavailable/workers", format!("{action} on {node} while {rebooting} are down"));
            }
        } else if let Some((other, _)) = peers.clone().find(|(name, _)| self.is_rebooting(name)) {
            self.violate("control-plane/pending-reboot", format!("{action} on {node} while {other} reboots"));
        } else if let Some((other, _)) = peers.find(|(_, peer)| !peer.0.is_up && self.is_seen(peer.1)) {
            self.violate(
                &format!("control-plane/{action}"),
                format!("{action} on {node} while {other} is down"),
            );
        }
    }

    fn check_drained(&mut self, node: &str, action: &str) {
        self.compared.insert("drained");
        if self.schedulable_since.get(node).is_some_and(|since| self.is_seen(*since)) {
            self.violate("drained/schedulable", format!("{action} on {node}, which is schedulable"));
        } else if let Some((pod, _)) = self.pods.iter().find(|(_, pod)| pod.0 == node && self.is_seen(pod.1))
        {
            self.violate("drained/pods", format!("{action} on {node}, which runs {pod}"));
        }
    }

    fn check_write(&mut self, process: ProcessNumber, sent: Duration, write: &Write) {
        self.last_writes.insert(process, self.now);
        if matches!(write, Write::Cordon(_) | Write::Evict { .. }) {
            self.check_added_safeguard(&format!("{write:?}"));
        }
        let run = self.runs.get_mut(&self.processes[&process]).expect("a run");
        // A remedy can outlast the run that it has unblocked. Finishing it leaves that run's report in force.
        let finishes_remedy = matches!(write, Write::Other(_))
            && self.remedies.is_any_unfinished()
            && run.final_report.as_ref().is_some_and(|(_, report)| report.is_complete);
        // A user with an outdated journal can take up a run that has ended, which must then end again.
        let is_newer = process > run.driver && !run.former_drivers.contains(&process) && !finishes_remedy;
        let takes_lock = *write == Write::Lock && self.lock_owner.as_ref().is_none_or(|it| it.0 != process);

        if is_newer || *write == Write::Lock && process != run.driver {
            run.former_drivers.insert(run.driver);
            run.former_drivers.remove(&process);
            run.driver = process;
            // A process that had nothing to undo stores its journal only after its report.
            if run.final_report.take_if(|(reporter, _)| *reporter != process).is_some() {
                run.checked_marks.clear();
            }
        }

        let is_taken_over = self.former_lock_owners.contains(&process)
            && self.lock_owner.as_ref().is_some_and(|owner| owner.0 != process && sent > owner.1);
        match write {
            Write::Lock if takes_lock => {
                self.former_lock_owners
                    .extend(self.lock_owner.replace(Since(process, self.now)).map(|it| it.0));
            }
            // A remedy is a run of its own, which needs no lock and can outlast the drain that it unblocks.
            Write::Evict { pod, is_pinned: true } if is_taken_over && self.remedies.may_evict(pod) => {}
            Write::Cordon(_) | Write::Evict { .. } if is_taken_over => {
                self.violate(
                    "lock/taken-over",
                    format!("process {process} lost the lock, and sent {write:?}"),
                );
            }
            Write::Evict { pod, is_pinned: false } => {
                self.violate(
                    "scope/unpinned",
                    format!("the eviction of {pod} would also apply to its successor"),
                );
            }
            Write::Evict { pod, .. } if run.goal != Goal::Remedy => {
                if let Some(Since(node, _)) = self.pods.get(pod).filter(|pod| !run.nodes.contains_key(&pod.0))
                {
                    self.violate(
                        "scope/eviction",
                        format!("{pod} was evicted from {node}, which was not confirmed"),
                    );
                }
            }
            Write::Uncordon(node) => self.check_verified(process, node),
            Write::DeletePod(pod) => {
                self.violate("scope/deletion", format!("{pod} was deleted, bypassing its PDB"));
            }
            _ => {}
        }
    }
}
