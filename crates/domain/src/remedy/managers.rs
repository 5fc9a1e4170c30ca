//! Determines which controllers and deployment tools may revert a change to an object.

use super::reconciler::Reconciler;
use crate::base::labels::Labels;
use crate::cluster::pod::Owner;
use crate::cluster::temporary_change::FIELD_MANAGER;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

enum_table! {
    /// A tool that reapplies objects from its own source of truth.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum DeployTool {
        ArgoCd => "Argo CD",
        Flux => "Flux",
        /// Helm without Argo CD or Flux, which only rewrites objects at the next release.
        Helm => "Helm",
        /// Any other program that keeps reconciling its objects.
        Controller => "a controller",
    }

    /// Returns the tool's display name.
    pub fn name(self) -> &'static str;
}

impl DeployTool {
    /// Returns whether the tool reconciles continuously and so reverts manual changes.
    pub fn reverts_changes(self) -> bool {
        !matches!(self, Self::Helm)
    }

    /// Returns whether the tool reconciles only the fields that a manifest declares.
    pub fn is_gitops(self) -> bool {
        matches!(self, Self::ArgoCd | Self::Flux)
    }

    fn from_manager(manager: &str) -> Option<Self> {
        match manager {
            _ if manager.starts_with("argocd") || manager.starts_with("argo-cd") => Some(Self::ArgoCd),
            "kustomize-controller" | "helm-controller" | "flux" => Some(Self::Flux),
            "helm" | "Helm" => Some(Self::Helm),
            // A controller built with Kubebuilder is called `manager` by default.
            "manager" | "fleetagent" | "eks" | "configsync.gke.io" => Some(Self::Controller),
            _ if manager.contains("operator") || manager.ends_with("controller") => Some(Self::Controller),
            _ => None,
        }
    }
}

/// An object's controller, field managers and tracking tools.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ownership {
    /// The owner reference with `controller: true`.
    pub controller: Option<Owner>,
    /// The managers that have set or declared each field (such as `spec.replicas`), in `managedFields` order.
    pub managers: BTreeMap<String, Vec<String>>,
    /// The tools that track the object, each with its name for the object's source.
    pub trackers: BTreeMap<DeployTool, String>,
    /// The namespace of the Kustomization or HelmRelease that tracks the object.
    pub flux_namespace: Option<String>,
}

/// A deployment tool that manages a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldManager {
    pub tool: DeployTool,
    /// The name in `managedFields`.
    pub manager: String,
    /// The tool's name for the object's source. May be empty.
    pub source: String,
    pub evidence: String,
}

impl Ownership {
    /// Returns the deployment tool that manages one of `fields`, according to `managedFields`.
    ///
    /// A tool that only tracks the object is ignored, because Argo CD and Flux do not touch fields that their
    /// source leaves unset.
    pub fn manager_of(&self, fields: &[&str]) -> Option<FieldManager> {
        fields.iter().find_map(|field| {
            let mut manager = self.managers.get(*field)?.iter().rev();
            let (tool, manager) =
                manager.find_map(|manager| Some((DeployTool::from_manager(manager)?, manager)))?;
            // A Helm field manager on an object that Flux tracks is Flux.
            let tool = match (tool, self.trackers.contains_key(&DeployTool::Flux)) {
                (DeployTool::Helm, true) => DeployTool::Flux,
                (tool, _) => tool,
            };

            Some(FieldManager {
                tool,
                manager: manager.clone(),
                source: self.trackers.get(&tool).cloned().unwrap_or_default(),
                evidence: format!("{field} is managed by {manager}"),
            })
        })
    }

    /// Returns the tool that would revert an edit of `field`.
    pub fn reverter_of(&self, field: &str) -> Option<FieldManager> {
        self.manager_of(&[field]).filter(|manager| manager.tool.reverts_changes())
    }

    /// Returns whether pitstop has made the last restart of the rollout.
    pub fn is_restarted_by_pitstop(&self) -> bool {
        // Of the template, only the restart's annotation is listed here.
        self.managers
            .get("spec.template")
            .is_some_and(|all| all.iter().any(|manager| manager == FIELD_MANAGER))
    }

    /// Returns the tools that track the object but do not manage `fields`.
    pub fn other_trackers(&self, fields: &[&str]) -> Vec<DeployTool> {
        let manager = self.manager_of(fields).map(|manager| manager.tool);
        self.trackers.keys().copied().filter(|tool| Some(*tool) != manager).collect()
    }

    /// Returns the object's controller unless it is a built-in kind.
    pub fn operator(&self) -> Option<&Owner> {
        self.controller.as_ref().filter(|owner| !owner.is_builtin())
    }
}

impl FieldManager {
    pub fn name(&self) -> &str {
        if self.tool == DeployTool::Controller { &self.manager } else { self.tool.name() }
    }

    /// Returns what has to be suspended, if that is known. `namespace` is that of Flux's object.
    pub fn reconciler(&self, namespace: &str) -> Option<Reconciler> {
        let name = if self.source.is_empty() { "NAME".to_owned() } else { self.source.clone() };
        let namespace = namespace.to_owned();
        let is_release = self.manager.to_lowercase().starts_with("helm");
        match self.tool {
            // Outside its own namespace, Argo CD tracks `NAMESPACE_NAME`, but its CLI takes `NAMESPACE/NAME`.
            DeployTool::ArgoCd => Some(Reconciler::Application { name: name.replacen('_', "/", 1) }),
            DeployTool::Flux if is_release => Some(Reconciler::HelmRelease { name, namespace }),
            DeployTool::Flux => Some(Reconciler::Kustomization { name, namespace }),
            DeployTool::Helm | DeployTool::Controller => None,
        }
    }
}

/// Labels that hold a member's role. A PDB that selects only the primary covers a single pod by design.
const ROLE_LABELS: &[&str] =
    &["cnpg.io/instanceRole", "role", "spilo-role", "cluster-role", "postgres-operator.crunchydata.com/role"];

/// Returns the role in `labels` if it denotes a primary or leader.
pub fn primary_role(labels: &Labels) -> Option<&str> {
    let role = ROLE_LABELS.iter().find_map(|label| labels.get(label))?;
    matches!(role, "primary" | "master" | "leader").then_some(role)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn managed_by(field: &str, managers: &[&str]) -> Ownership {
        let managers = managers.iter().map(|name| (*name).to_owned()).collect();
        Ownership { managers: BTreeMap::from([(field.to_owned(), managers)]), ..Ownership::default() }
    }

    #[test]
    fn tool_matches_only_fields_it_manages() {
        let replicas = managed_by("spec.replicas", &["kubectl-client-side-apply", "argocd-controller"]);
        let manager = replicas.manager_of(&["spec.replicas"]).unwrap();
        assert_eq!((manager.tool, manager.tool.reverts_changes()), (DeployTool::ArgoCd, true));
        assert_eq!(manager.evidence, "spec.replicas is managed by argocd-controller");
        assert_eq!(replicas.manager_of(&["spec.template"]), None);
        assert_eq!(managed_by("spec.replicas", &["kubectl-scale"]).manager_of(&["spec.replicas"]), None);
        let mut helm = managed_by("spec.replicas", &["helm"]);
        assert_eq!(helm.manager_of(&["spec.replicas"]).unwrap().tool, DeployTool::Helm);
        helm.trackers.insert(DeployTool::Flux, "shop".into());
        assert_eq!(helm.manager_of(&["spec.replicas"]).unwrap().tool, DeployTool::Flux);
        assert_eq!(helm.manager_of(&["spec.replicas"]).unwrap().source, "shop");
    }

    #[test]
    fn recognizes_primary_role_labels() {
        let labels = |key: &str, value: &str| Labels::from([(key, value)]);
        assert_eq!(primary_role(&labels("spilo-role", "master")), Some("master"));
        assert_eq!(primary_role(&labels("role", "frontend")), None);
    }
}
