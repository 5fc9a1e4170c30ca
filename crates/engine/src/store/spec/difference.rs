//! Compares the specification of a stored run with the one that today's settings yield.

use super::{RunSpec, with_node_steps};
use pitstop_backend::host::Via;
use pitstop_domain::{Plan, RollAction, StepKind};
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl RunSpec {
    /// Names the settings in which `today` differs. Every field counts unless it is exempted here, so a new one
    /// cannot be forgotten. `is_imported` is whether another machine has written this specification.
    pub(crate) fn differences(&self, today: &Self, plan: &Plan, is_imported: bool) -> Vec<String> {
        let mut today = today.clone();
        // `Request::likeness_to` compares the request, and a directory belongs to its machine.
        today.request = self.request.clone();
        if is_imported {
            today.snapshot_dir = self.snapshot_dir.clone();
        }
        // Earlier versions did not store these.
        today.hosts.take_if(|_| self.hosts.is_none());
        today.load_balancer_delay.take_if(|_| self.load_balancer_delay.is_none());

        let stored_fields = self.fields_used_by(plan);
        let fields = today.fields_used_by(plan);
        let keys =
            [&stored_fields, &fields].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys());
        let changed: BTreeSet<&String> = keys.filter(|key| stored_fields[key] != fields[key]).collect();
        if changed.is_empty() {
            return Vec::new();
        }

        // These names are more precise than those of the fields, but do not cover all of them.
        let mut names: BTreeSet<String> = self.lacks(&today).into_iter().chain(today.lacks(self)).collect();
        if names.is_empty() {
            names = changed.into_iter().map(|key| describe_field(key)).collect();
        }
        names.into_iter().collect()
    }

    /// Names the commands and safeguards of `other` that this specification does not have with the same value.
    pub(crate) fn lacks(&self, other: &Self) -> Vec<String> {
        let own = self.safeguards();
        other.safeguards().into_iter().filter(|it| !own.contains(it)).map(|it| it.name).collect()
    }

    /// Returns the stored form, in which durations are rounded, without what cannot affect `plan`.
    fn fields_used_by(&self, plan: &Plan) -> Value {
        let mut spec = self.clone();
        spec.rebooting_commands.retain(|name| plan.roll_action() == Some(&RollAction::Command(name.clone())));
        if let Some(hosts) = spec.hosts.as_mut().filter(|hosts| hosts.via == Via::Ssh) {
            hosts.pod = pitstop_backend::kube::HostPodOptions::default();
        }
        if !with_node_steps(plan, plan.applicable_steps().map(|step| step.kind)).contains(&StepKind::Backup) {
            spec.snapshot_dir.clear();
            spec.snapshots_kept = 0;
        }
        json!(spec)
    }
}

fn describe_field(key: &str) -> String {
    match key {
        "values" => "timeout of a command".to_owned(),
        "health" => "health checks or monitoring".to_owned(),
        "hosts" => "host access".to_owned(),
        key => key.replace('_', " "),
    }
}
