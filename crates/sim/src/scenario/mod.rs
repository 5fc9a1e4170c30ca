//! Scenarios: TOML files that describe a simulated cluster and the events that occur in it.
//!
//! The schema is documented in `assets/scenarios/README.md`. `populate` creates a scenario's objects in a
//! steady state, so pods are running, PDBs are computed and leases are fresh before the first request is
//! served.

pub mod actor;
mod admission;
pub mod autoscaler;
pub mod build;
pub mod captured;
mod custom;
pub mod event;
mod limits;
mod node;
mod params;
mod settings;
mod system;
pub mod workload;

use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;

use super::etcd::EtcdSpec;
use super::machine::MachineSpec;
use crate::api::writes::webhook::Webhook;
pub use actor::{ActorKind, ActorSpec, Relief, Work};
pub use autoscaler::{AutoscalerKind, AutoscalerSpec, StatusFormat};
pub(crate) use build::create_workload;
pub use build::populate;
pub use captured::Capture;
pub use custom::CustomObject;
pub use event::{Action, Event};
pub use node::{NodeSpec, Unsteady, ZONE_LABEL};
pub use settings::{ClusterSpec, Size, Span, Timings};
pub use workload::{Amount, Autoscale, Budget, Kind, Policy, Release, Workload};

/// The name and TOML source of each built-in scenario.
pub const BUILT_IN: &[(&str, &str)] = &[
    ("default", include_str!("../../assets/scenarios/default.toml")),
    ("tight-budgets", include_str!("../../assets/scenarios/tight-budgets.toml")),
    ("one-member-down", include_str!("../../assets/scenarios/one-member-down.toml")),
    ("bad-reboot", include_str!("../../assets/scenarios/bad-reboot.toml")),
    ("lost-master", include_str!("../../assets/scenarios/lost-master.toml")),
    ("ailing", include_str!("../../assets/scenarios/ailing.toml")),
    ("big", include_str!("../../assets/scenarios/big.toml")),
    ("foreign-roll", include_str!("../../assets/scenarios/foreign-roll.toml")),
    ("kured-roll", include_str!("../../assets/scenarios/kured-roll.toml")),
    ("hand-roll", include_str!("../../assets/scenarios/hand-roll.toml")),
    ("roll-stuck", include_str!("../../assets/scenarios/roll-stuck.toml")),
    ("roll-lost", include_str!("../../assets/scenarios/roll-lost.toml")),
    ("roll-flapping", include_str!("../../assets/scenarios/roll-flapping.toml")),
    ("fleet", include_str!("../../assets/scenarios/fleet.toml")),
    ("long-names", include_str!("../../assets/scenarios/long-names.toml")),
    ("ordinary", include_str!("../../assets/scenarios/ordinary.toml")),
    ("minimal", include_str!("../../assets/scenarios/minimal.toml")),
];

/// An error while loading a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The name matches neither a built-in scenario nor a file.
    #[error("unknown scenario {name:?}; use a file path or one of {known}")]
    Unknown { name: String, known: String },
    /// The file could not be read.
    #[error("could not read the scenario {path:?}")]
    Unreadable { path: String, source: std::io::Error },
    #[error("the scenario {name:?} is invalid: {message}")]
    Invalid {
        name: String,
        /// A description of the problem, with the line and column if known.
        message: String,
    },
}

/// The description of a simulated cluster and its events.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Scenario {
    pub description: String,
    pub size: Size,
    pub cluster: ClusterSpec,
    pub etcd: EtcdSpec,
    /// The simulated delays, at speed 1.
    pub timings: Timings,
    /// Overrides for generated nodes, and additional nodes.
    #[serde(rename = "node")]
    pub nodes: Vec<NodeSpec>,
    /// Namespaces in addition to those of the workloads.
    #[serde(rename = "namespace")]
    pub namespaces: Vec<NamespaceSpec>,
    #[serde(rename = "workload")]
    pub workloads: Vec<Workload>,
    /// PDBs in addition to those defined on a workload.
    #[serde(rename = "budget")]
    pub budgets: Vec<Budget>,
    /// Custom resources.
    #[serde(rename = "object")]
    pub objects: Vec<CustomObject>,
    /// The admission webhooks and policies that are active from the start.
    #[serde(rename = "webhook")]
    pub webhooks: Vec<Webhook>,
    #[serde(rename = "event")]
    pub events: Vec<Event>,
    /// Other tools and people that maintain nodes independently.
    #[serde(rename = "actor")]
    pub actors: Vec<ActorSpec>,
    pub autoscaler: Option<AutoscalerSpec>,
    /// A capture of a real cluster, which replaces the generated objects.
    #[serde(skip)]
    pub captured: Option<Arc<Capture>>,
    /// A seed for varying pod timings per owner. The same seed gives the same timings.
    #[serde(skip)]
    pub jitter_seed: Option<u64>,
}

/// A namespace in a scenario.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamespaceSpec {
    pub name: String,
    /// Whether the namespace is stuck terminating on a finalizer, so that nothing can be created in it.
    #[serde(default)]
    pub terminating: bool,
}

impl Scenario {
    /// Loads a built-in scenario by name, or a file if `reference` contains a path separator or ends in
    /// `.toml` or `.json`. Size parameters may follow a colon, as in `big:workers=50,pods=2000`.
    pub fn load(reference: &str) -> Result<Scenario, ScenarioError> {
        let Some(path) = Self::file_path(reference) else { return Self::built_in(reference) };
        let text = std::fs::read_to_string(path)
            .map_err(|source| ScenarioError::Unreadable { path: path.display().to_string(), source })?;
        Self::from_file_content(reference, &text)
    }

    /// Returns the file that `reference` points to, or `None` if it should be treated as a built-in
    /// scenario's name.
    pub fn file_path(reference: &str) -> Option<&Path> {
        let (name, _) = params::split(reference);
        let path = Path::new(name);
        let has_name = |entry: &(&str, &str)| entry.0 == name;
        let is_path =
            name.contains(['/', '\\']) || path.extension().is_some_and(|e| e == "toml" || e == "json");
        (is_path || !BUILT_IN.iter().any(has_name) && path.is_file()).then_some(path)
    }

    /// Parses the content of a scenario file, applying any parameters in `reference`.
    pub fn from_file_content(reference: &str, text: &str) -> Result<Scenario, ScenarioError> {
        let (name, parameters) = params::split(reference);
        if text.trim().is_empty() {
            let message = "the file is empty".to_owned();
            return Err(ScenarioError::Invalid { name: name.to_owned(), message });
        }
        Self::parse_with_parameters(name, text, parameters)
    }

    /// Loads a built-in scenario by name, with optional parameters after a colon.
    pub fn built_in(reference: &str) -> Result<Scenario, ScenarioError> {
        let (name, parameters) = params::split(reference);
        let Some((_, text)) = BUILT_IN.iter().find(|(known, _)| *known == name) else {
            let known = BUILT_IN.iter().map(|(known, _)| *known).collect::<Vec<_>>().join(", ");
            return Err(ScenarioError::Unknown { name: name.to_owned(), known });
        };
        Self::parse_with_parameters(name, text, parameters)
    }

    /// Parses and validates a TOML scenario or a capture.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        Self::parse_with_parameters("text", text, "")
    }

    fn parse_with_parameters(name: &str, text: &str, parameters: &str) -> Result<Scenario, ScenarioError> {
        let invalid = |message: String| ScenarioError::Invalid { name: name.to_owned(), message };
        if captured::is_capture(text) {
            if !parameters.is_empty() {
                return Err(invalid("a captured cluster cannot be resized".to_owned()));
            }
            return Capture::parse(text).map(Capture::into_scenario).map_err(invalid);
        }

        let mut scenario: Scenario = toml::from_str(text).map_err(|error| invalid(error.to_string()))?;
        params::apply(&mut scenario.size, parameters).map_err(invalid)?;
        limits::check(&scenario).map_err(invalid)?;
        if !parameters.is_empty() {
            scenario.cap_control_plane_replicas();
        }
        scenario.validate().map_err(invalid)?;
        Ok(scenario)
    }

    /// Limits workloads that run once per control-plane node to the number of such nodes, as kubeadm and its
    /// add-ons do.
    fn cap_control_plane_replicas(&mut self) {
        let control_planes = self.node_specs().iter().filter(|node| node.control_plane).count();
        let control_planes = u32::try_from(control_planes).unwrap_or(u32::MAX);
        let is_per_control_plane = |workload: &&mut Workload| {
            workload.spread && workload.node_selector.contains_key("node-role.kubernetes.io/control-plane")
        };
        for workload in self.workloads.iter_mut().filter(is_per_control_plane) {
            workload.replicas = workload.replicas.min(control_planes);
        }
    }

    /// Returns all generated and explicitly listed nodes, control-plane nodes first.
    pub fn node_specs(&self) -> Vec<NodeSpec> {
        node::expand(self)
    }

    /// Returns the machine spec of every node.
    pub fn machines(&self) -> Vec<MachineSpec> {
        self.node_specs().iter().map(NodeSpec::machine).collect()
    }

    /// Checks the constraints that the types cannot express.
    fn validate(&self) -> Result<(), String> {
        let nodes = self.node_specs();
        if !nodes.iter().any(|node| node.control_plane) {
            return Err("at least one control-plane node is required".to_owned());
        }

        let mut targets = self.events.iter().filter_map(|event| event.action.node());
        if let Some(node) = targets.find(|node| !nodes.iter().any(|spec| spec.name == *node)) {
            return Err(format!("an event refers to unknown node {node:?}"));
        }

        let periods = [
            ("autoscaler.scan", self.autoscaler.as_ref().map(|autoscaler| autoscaler.scan)),
            ("timings.autoscale", Some(self.timings.autoscale)),
            ("timings.lease_renew", Some(self.timings.lease_renew)),
        ];
        if let Some((name, _)) = periods.iter().find(|(_, period)| period.is_some_and(|it| it.0.is_zero())) {
            return Err(format!("{name} must be longer than 0s"));
        }

        self.validate_actors(&nodes)?;
        self.objects.iter().try_for_each(CustomObject::validate)?;
        if self.workloads.iter().any(|workload| workload.name.is_empty() || workload.namespace.is_empty()) {
            return Err("a workload requires a name and a namespace".to_owned());
        }

        for budget in self.budgets.iter().chain(self.workloads.iter().filter_map(|w| w.budget.as_ref())) {
            if budget.min_available.is_some() && budget.max_unavailable.is_some() {
                return Err(format!("PDB {:?} sets both min_available and max_unavailable", budget.name));
            }
        }
        Ok(())
    }

    fn validate_actors(&self, nodes: &[NodeSpec]) -> Result<(), String> {
        let exists = |name: &str| nodes.iter().any(|spec| spec.name == name && !spec.is_spare());
        for actor in &self.actors {
            let relief_node = actor.relief.as_ref().and_then(|relief| relief.action.node());
            let mut names = actor.nodes.iter().map(String::as_str).chain(relief_node);
            if let Some(name) = names.find(|name| !exists(name)) {
                return Err(format!("an actor refers to unknown node {name:?}"));
            }
        }
        let replacing = self.actors.iter().filter(|actor| actor.kind.replaces_machines()).count();
        if replacing > 1 {
            return Err("only one actor can replace machines".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_scenarios_are_valid() {
        for (name, _) in BUILT_IN {
            let scenario = Scenario::built_in(name).unwrap_or_else(|error| panic!("{error}"));
            assert!(!scenario.description.is_empty(), "{name} has no description");
            assert!(!scenario.machines().is_empty());
        }
    }

    #[test]
    fn parameters_override_sizes() {
        let scenario = Scenario::built_in("big:workers=7,pods=30").unwrap();
        assert_eq!((scenario.size.workers, scenario.size.pods), (7, 30));
        assert_eq!(scenario.machines().len(), scenario.size.control_planes as usize + 7);
    }

    #[test]
    fn rejects_unknown_keys_names_and_files() {
        for text in [
            "colour = 1",
            "autoscaler = { scan = '0s' }",
            "timings = { lease_renew = '0s' }",
            "timings = { autoscale = '0s' }",
            "[size]\nworker = 3",
            "[[workload]]\nkind = \"Deployment\"\nname = \"a\"\nnamespace = \"b\"\nreplica = 1",
            "[[event]]\nat = \"1s\"\naction = { do = \"explode\" }",
            "[[event]]\nat = \"1s\"\naction = { do = \"cordon\", node = \"nobody\" }",
        ] {
            assert!(matches!(Scenario::parse(text), Err(ScenarioError::Invalid { .. })), "{text}");
        }
        assert!(matches!(Scenario::built_in("nope"), Err(ScenarioError::Unknown { .. })));
        assert!(matches!(Scenario::load("big:workers=x"), Err(ScenarioError::Invalid { .. })));
        assert!(matches!(Scenario::load("./no/such.toml"), Err(ScenarioError::Unreadable { .. })));
    }
}
