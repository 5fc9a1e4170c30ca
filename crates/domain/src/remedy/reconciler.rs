//! The commands that keep a GitOps tool from reverting an edit, each with its exact inverse.

use crate::cmd;
use serde::{Deserialize, Serialize};

/// The object through which a GitOps tool reconciles a workload or a PDB.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Reconciler {
    Application { name: String },
    Kustomization { name: String, namespace: String },
    HelmRelease { name: String, namespace: String },
}

impl Reconciler {
    /// For Argo CD, only self-heal is turned off. Turning off the sync policy would erase its other settings.
    pub fn suspend_command(&self) -> String {
        match self {
            Self::Application { name } => cmd!("argocd app set {} --self-heal=false", name),
            Self::Kustomization { name, namespace } => {
                cmd!("flux suspend kustomization {} -n {}", name, namespace)
            }
            Self::HelmRelease { name, namespace } => {
                cmd!("flux suspend helmrelease {} -n {}", name, namespace)
            }
        }
    }

    /// pitstop does not read the Application, so only the user knows whether self-heal was on.
    pub fn resume_command(&self) -> String {
        match self {
            Self::Application { name } => cmd!("argocd app set {} --self-heal  # only if it was on", name),
            Self::Kustomization { name, namespace } => {
                cmd!("flux resume kustomization {} -n {}", name, namespace)
            }
            Self::HelmRelease { name, namespace } => {
                cmd!("flux resume helmrelease {} -n {}", name, namespace)
            }
        }
    }

    /// Describes what can undo the suspension.
    pub(super) fn caveat(&self) -> Option<&'static str> {
        matches!(self, Self::Application { .. })
            .then_some("a parent application or an ApplicationSet may turn self-heal on again")
    }

    /// Returns the line for the result of a remedy.
    pub fn reminder(&self) -> String {
        let tool = if matches!(self, Self::Application { .. }) { "Argo CD" } else { "Flux" };
        format!("if you have suspended {tool}, run {}", self.resume_command())
    }
}
