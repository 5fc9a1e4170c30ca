//! Describes a replacement pod for the forecast, and checks whether its revision works.

use super::Inspector;
use super::references::items;
use super::template::Template;
use crate::Result;
use crate::clock::now;
use crate::kube::client::request::{ApiRequest, core_path};
use pitstop_domain::PodRow;
use pitstop_domain::cluster::inspection::{Hazard, NewPod, Revision};
use pitstop_domain::forecast::drain::{Health, predict_health};
use pitstop_rows::{PodWire, Wire};
use serde::Deserialize;
use serde_json::Value;

impl Inspector<'_> {
    /// Returns the other revision with which some of `pods` would return, and a hazard if all of its pods
    /// fail.
    pub(super) async fn check_revision(
        &self,
        pods: &[&PodRow],
        template: &Template,
    ) -> Result<(Option<Revision>, Option<Hazard>)> {
        let Some((name, _)) =
            template.update.as_ref().filter(|_| pods.iter().any(|pod| template.is_newer_than(pod)))
        else {
            return Ok((None, None));
        };

        let request = ApiRequest::list("list pods", core_path(&template.namespace, &["pods"]))
            .query("labelSelector", &format!("controller-revision-hash={name}"));
        let wires: Vec<PodWire> = match self.cluster.fetch_items(&request).await {
            Ok(wires) => wires,
            Err(error) => self.skip_unreadable("revisions", error).map(|()| Vec::new())?,
        };
        let updated: Vec<PodRow> = wires
            .into_iter()
            .filter_map(Wire::into_row)
            .filter(|pod| pod.template_hash() == Some(name) && pod.node.is_some())
            .collect();

        let has_ready_pod = updated.iter().any(|pod| pod.is_spare(now()));
        let failure = updated.iter().find_map(|pod| match predict_health(pod, None, now()) {
            Health::Stuck(why) if !has_ready_pod => {
                Some(format!("it returns with revision {name}, with which {} is {why}", pod.key.name))
            }
            _ => None,
        });
        Ok((Some(Revision { name: name.clone(), has_ready_pod }), failure.map(Hazard::CannotStart)))
    }
}

/// Describes the replacement of `running`. `admitted` is the API server's version of the template, if it
/// returned one.
pub(super) fn build(
    running: &PodRow,
    template: &Template,
    admitted: Option<&Value>,
    revision: Option<Revision>,
) -> NewPod {
    let source = admitted.or(template.pod.as_ref()).unwrap_or(&Value::Null);
    let mut row = running.clone();
    // A bare template lacks what admission adds, so the running pod is the better model unless the template
    // has changed.
    let is_better_model = revision.is_some() || (admitted.is_some() && !template.is_copy);
    if let Some(new) = parse(source, &["limits", "requests"]).filter(|_| is_better_model) {
        row.spec = new.spec;
        if source["spec"]["priority"].is_null() {
            row.priority = running.priority;
            row.never_preempts = running.never_preempts;
        }
    }

    let limits = parse(source, &["limits"]).map(|pod| pod.requests.clone()).unwrap_or_default();
    let names_node = running.node.as_ref().is_some_and(|node| source["spec"]["nodeName"] == node.as_str());
    NewPod { row, limits, names_node, revision }
}

/// Parses a pod whose containers request what `fields` of their resources list. A later field takes
/// precedence.
fn parse(pod: &Value, fields: &[&str]) -> Option<PodRow> {
    let mut copy = pod.clone();
    for list in ["containers", "initContainers"] {
        for (index, container) in items(&pod["spec"][list]).iter().enumerate() {
            let amounts: serde_json::Map<_, _> = fields
                .iter()
                .filter_map(|field| container["resources"][*field].as_object().cloned())
                .flatten()
                .collect();
            copy["spec"][list][index]
                .as_object_mut()?
                .insert("resources".to_owned(), serde_json::json!({"requests": amounts}));
        }
    }
    PodWire::deserialize(&copy).ok()?.into_row()
}
