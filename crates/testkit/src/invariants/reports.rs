//! The invariants of what a process reports at its end.

use super::{Checker, Since};
use crate::history::{Goal, Mark, ProcessNumber, Report, RunNumber};

impl Checker {
    /// Returns the kind and location of each change of the run that is in the cluster and that `report`
    /// omits.
    fn unreported(&self, number: RunNumber, report: &Report) -> Vec<(&'static str, String)> {
        let run = &self.runs[&number];
        let mut found = Vec::new();
        // The marks on a node that two runs share cannot be attributed.
        for name in run.nodes.keys().filter(|name| self.runs_of(name).count() == 1) {
            let marks = &self.nodes[name].marks;
            let is_cordoned = marks.contains(&Mark::Cordon) && !self.foreign_cordons.contains(name);
            let is_reported = report.cordons.contains(name);
            let is_drained = report.is_complete && run.goal == Goal::Drain;
            // Every response takes time, so no process has seen an uncordon at the instant of its report.
            if is_drained && self.schedulable_since.get(name) == Some(&self.now) {
                continue;
            }

            let checked = run.checked_marks.get(name);
            for mark in marks.iter().filter(|mark| checked.is_none_or(|checked| !checked.contains(mark))) {
                let kind = match mark {
                    Mark::Taint if !report.has_taints => "taint",
                    Mark::Cordon if is_cordoned && !is_reported && !is_drained => "cordon",
                    // A drained node says so, whoever cordoned it.
                    Mark::Condition if is_drained && self.nodes[name].is_cordoned => continue,
                    // These belong to the cordon for as long as it stays.
                    Mark::Annotation | Mark::Label | Mark::Condition
                        if !is_cordoned && !is_reported && !report.marked.contains(name) =>
                    {
                        "mark"
                    }
                    _ => continue,
                };
                found.push((kind, format!("{mark:?} on {name}")));
            }
        }

        let is_owner = self.lock_owner.as_ref().is_some_and(|owner| self.processes[&owner.0] == number);
        if self.is_locked && is_owner && !report.has_lock {
            found.push(("lock", "the lock".to_owned()));
        }

        let mut may_own_pods = self.runs.iter().filter(|(_, run)| run.goal != Goal::Unlock);
        let is_only_run = run.goal != Goal::Unlock && may_own_pods.all(|(other, _)| *other == number);
        if is_only_run && !report.has_host_pods {
            found.extend(self.host_pods.iter().map(|pod| ("host-pod", pod.clone())));
        }
        if is_only_run && !report.has_setting {
            found.extend(self.raised_counts().map(|name| ("surge", format!("the surge of {name}"))));
        }

        if run.goal == Goal::Remedy && !report.has_setting {
            let changed = self.settings.iter().filter(|(_, setting)| setting.wanted != setting.current);
            found.extend(changed.map(|(name, _)| ("setting", format!("the change to {name}"))));
        }
        found.extend(self.unreported_hook(run, report).map(|hook| ("hook", hook)));
        found
    }

    fn raised_counts(&self) -> impl Iterator<Item = &String> {
        self.surgeable.iter().filter(|name| self.settings[*name].wanted != self.settings[*name].current)
    }

    /// Returns whether another process of the same run holds the lock, and has been active since `process`
    /// started.
    fn has_live_rival(&self, process: ProcessNumber) -> bool {
        let Some(Since(owner, _)) = self.lock_owner.as_ref().filter(|_| self.is_locked) else { return false };
        let is_rival = *owner != process && self.processes[owner] == self.processes[&process];
        is_rival && self.last_writes[owner] > self.started[&process]
    }

    pub(super) fn check_report(&mut self, process: ProcessNumber, report: Report) {
        self.compared.insert("report");
        let number = self.processes[&process];
        let run = self.runs.get_mut(&number).expect("a run");
        let is_taken_over = run.driver > process || run.former_drivers.contains(&process);

        // Each report has to account for every mark again.
        let checked = std::mem::take(&mut run.checked_marks);
        let unreported = self.unreported(number, &report);
        self.runs.get_mut(&number).expect("a run").checked_marks = checked;

        if is_taken_over || self.has_live_rival(process) {
            // A process that does not drive the run cannot list what remains, but must not claim that nothing
            // does.
            if let Some((_, what)) = unreported.first().filter(|_| report.remaining == 0) {
                self.violate(
                    "report/taken-over",
                    format!("process {process} reports no changes, but {what} remains"),
                );
            }
            return;
        }

        for (kind, what) in unreported {
            self.violate(&format!("report/{kind}"), format!("process {process} does not report {what}"));
        }
        if report.is_complete {
            self.completed.insert(process);
        }

        if report.is_final {
            // All scheduled Jobs count as one run here, but a new run need not repeat the pods that an ended
            // one has named.
            let is_scheduled = !self.needs.is_empty();
            self.host_pods.retain(|_| !(is_scheduled && report.has_host_pods));
            let marks = self.nodes.iter().map(|(name, node)| (name.clone(), node.marks.clone())).collect();
            let run = self.runs.get_mut(&number).expect("a run");
            run.final_report = Some((process, report));
            run.checked_marks = marks;
        }
    }

    pub(super) fn check_success(&mut self, process: ProcessNumber) {
        self.compared.insert("success");
        self.check_still_drained(process);

        let run = &self.runs[&self.processes[&process]];
        let is_serviced = |node: &str, reboots: u32| match run.goal {
            Goal::Reboot | Goal::RebootWithPods => self.machines[node].0.reboots > reboots,
            Goal::Upgrade => self.upgraded.contains(node),
            Goal::Drain => self.drained.contains(node) || self.nodes[node].is_cordoned,
            Goal::Defragment => self.defragmented.contains(node),
            Goal::Command | Goal::PowerCycle | Goal::Replace => self.programs.serviced.contains(node),
            Goal::Remedy | Goal::Unlock | Goal::Migrate => true,
        };

        let missed = run
            .nodes
            .iter()
            .find(|(node, reboots)| !is_serviced(node, **reboots) && !self.excluded.contains_key(*node));
        if let Some((node, _)) = missed.filter(|_| !run.has_skipped) {
            self.violate(
                "success/not-serviced",
                format!("process {process} exits 0, but {node} was not serviced"),
            );
        }
    }

    /// A script powers the nodes off as soon as their drain exits 0.
    fn check_still_drained(&mut self, process: ProcessNumber) {
        let run = &self.runs[&self.processes[&process]];
        if !self.full_drains.contains(&self.processes[&process]) || run.has_skipped {
            return;
        }
        self.compared.insert("success/drain");

        let is_in_use = |node: &&String| {
            self.schedulable_since.get(*node).is_some_and(|since| self.is_seen(*since))
                || self.pods.values().any(|pod| pod.0 == **node && self.is_seen(pod.1))
        };
        // Another tool may service a node that a roll has finished.
        let is_serviced =
            |node: &String| run.max_unavailable.is_some() && self.machines[node].0.reboots > run.nodes[node];
        let mut nodes =
            run.nodes.keys().filter(|node| !self.excluded.contains_key(*node) && !is_serviced(node));
        if let Some(node) = nodes.find(is_in_use) {
            self.violate("success/not-drained", format!("process {process} exits 0, but {node} is in use"));
        }
    }

    pub(super) fn check_recovery(&mut self) {
        self.check_remedies_undone();

        // Of several runs, any may have raised a count.
        let mut found = Vec::new();
        let mut reports = self.runs.values().filter_map(|run| run.final_report.as_ref());
        if !reports.any(|(_, report)| report.has_setting) {
            let raised = self.raised_counts();
            found.extend(raised.map(|name| ("surge/left".to_owned(), format!("{name} stays raised"))));
        }

        for (number, run) in &self.runs {
            let report = run.final_report.clone().map(|(_, report)| report);
            let is_ended = report.is_some();
            for (kind, what) in self.unreported(*number, &report.unwrap_or_default()) {
                let is_known = self.violations.iter().any(|it| it.class == format!("report/{kind}"));
                if !is_ended {
                    found.push(("recovery/stuck".to_owned(), format!("no resume or abort removes {what}")));
                } else if !is_known {
                    found.push((
                        format!("report/late-{kind}"),
                        format!("{what} appeared after the final report"),
                    ));
                }
            }
        }

        for (class, detail) in found {
            self.violate(&class, detail);
        }
    }
}
