//! Simulates admission webhooks and ValidatingAdmissionPolicies, wrapping their denials in the API server's
//! messages.
//!
//! Some webhooks, like those of KubeVirt and Strimzi, deny an eviction but have an operator move the pod
//! instead. In that case the pod is annotated, and the simulated operator (`world::operators`) moves it.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::Api;
use crate::api::access::Attributes;
use crate::api::faults::RequestFilter;
use crate::api::request::{Call, Target};
use crate::store::meta;
use crate::store::resources::PODS;
use crate::world::pods::{MOVE, MOVE_DURATION};
use crate::{Object, Span, Status};

/// An admission webhook or policy. By default it denies evictions.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    pub name: String,
    /// The requests to intercept. Defaults to evictions.
    #[serde(default)]
    pub matching: RequestFilter,
    /// The labels that an object must have. If empty, all objects match.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub message: String,
    /// The HTTP status code of a denial, at least 400. Defaults to 403 for a webhook and 422 for a policy.
    pub code: Option<u16>,
    /// The number of requests to deny before allowing the rest, or `None` to deny all of them.
    pub times: Option<u32>,
    /// Whether this is a ValidatingAdmissionPolicy, which the API server evaluates itself.
    #[serde(default)]
    pub policy: bool,
    /// How an operator moves the pod after a matching request, whether or not the request is denied.
    pub moves: Option<MoveStrategy>,
    /// How long the operator takes to move the pod.
    pub takes: Option<Span>,
    /// Whether to allow the request anyway, which leaves the decision to the PDB.
    #[serde(default)]
    pub passes: bool,
}

/// How an operator moves a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveStrategy {
    /// A replacement starts on another node and takes over, and then the original pod exits.
    Migrate,
    /// The pod is deleted once all its siblings are ready, and its owner recreates it.
    Restart,
}

impl MoveStrategy {
    /// Returns the value used in the pod's annotation.
    pub fn as_str(self) -> &'static str {
        match self {
            MoveStrategy::Migrate => "migrate",
            MoveStrategy::Restart => "restart",
        }
    }
}

impl Webhook {
    /// Returns `true` if the webhook intercepts this request for an object with these labels.
    pub(in crate::api) fn matches(&self, attributes: &Attributes, labels: &Value) -> bool {
        let resource = self.matching.resource.clone().unwrap_or_else(|| "pods/eviction".to_owned());
        let matching = RequestFilter { resource: Some(resource), ..self.matching.clone() };
        self.times != Some(0)
            && matching.matches(attributes)
            && self.labels.iter().all(|(key, value)| labels[key.as_str()] == value.as_str())
    }

    /// Returns the status that the API server sends for a denial (see `statuserror.go` for webhooks and
    /// `dispatcher.go` for policies).
    fn denial(&self, target: &Target) -> Status {
        if self.policy {
            let name = &self.name;
            let detail = format!(
                "ValidatingAdmissionPolicy '{name}' with binding '{name}' denied request: {}",
                self.message
            );

            let (code, reason) = match self.code {
                Some(401) => (401, "Unauthorized"),
                Some(403) => (403, "Forbidden"),
                Some(413) => (413, "RequestEntityTooLarge"),
                _ => (422, "Invalid"),
            };

            let details = json!({ "name": target.name(), "kind": target.served.plural, "causes": [{ "message": detail }] });
            let status = Status::forbidden(target.served, target.name(), &detail);
            return Status { code, reason, details: Some(details), ..status };
        }

        let denied = format!("admission webhook {:?} denied the request", self.name);
        let message = if self.message.is_empty() {
            format!("{denied} without explanation")
        } else {
            format!("{denied}: {}", self.message)
        };
        let code = self.code.unwrap_or(403).max(400);
        Status::new(code, if code == 403 { "Forbidden" } else { "" }, message)
    }
}

/// Runs the matching webhooks and policies, and fails with the first denial. A dry run gets the same result
/// but does not move the pod.
pub(in crate::api) fn admit(api: &Api, call: &Call, target: &Target, dry_run: bool) -> Result<(), Status> {
    let attributes = Attributes::from_call(call);
    let object = api.store.get(target.stored, target.namespace(), target.name());
    let labels = object.as_ref().map_or(&Value::Null, |object| &object["metadata"]["labels"]);
    for webhook in api.faults.take_webhooks(&attributes, labels) {
        if let Some(strategy) = webhook.moves {
            match object.as_ref().filter(|pod| *target.stored == PODS && is_running(pod)) {
                Some(pod) if !dry_run => request_move(api, pod, strategy, webhook.takes),
                Some(_) => {}
                None => continue, // A terminated or terminating pod does not need to move.
            }
        }
        if !webhook.passes {
            return Err(webhook.denial(target));
        }
    }
    Ok(())
}

fn is_running(pod: &Value) -> bool {
    !meta::is_deleting(pod) && pod["status"]["phase"] == "Running"
}

/// Annotates the pod so that the simulated operator moves it.
fn request_move(api: &Api, pod: &Object, strategy: MoveStrategy, duration: Option<Span>) {
    // A pod that has since been deleted does not need to move.
    let _ = api.store.modify(&PODS, meta::namespace(pod), meta::name(pod), |pod| {
        let annotations = meta::metadata_mut(pod).entry("annotations").or_insert_with(|| json!({}));
        annotations[MOVE] = strategy.as_str().into();
        if let Some(duration) = duration {
            annotations[MOVE_DURATION] = format!("{}ms", duration.0.as_millis()).into();
        }
    });
}
