//! Creates the admission configuration objects for a scenario's webhooks and policies.

use serde_json::{Value, json};

use crate::api::writes::webhook::Webhook;
use crate::store::resources::{VALIDATING_POLICIES, VALIDATING_POLICY_BINDINGS, VALIDATING_WEBHOOKS};
use crate::world::context::Context;

/// Creates a ValidatingWebhookConfiguration, or a ValidatingAdmissionPolicy and its binding.
pub fn create_configuration(context: &Context, webhook: &Webhook) {
    let metadata = json!({ "name": webhook.name });
    if !webhook.policy {
        context.create(&VALIDATING_WEBHOOKS, json!({
            "metadata": metadata,
            "webhooks": [{
                "name": webhook.name, "clientConfig": { "url": format!("https://127.0.0.1:9443/{}", webhook.name) },
                "rules": [admission_rule(webhook)], "failurePolicy": "Ignore", "sideEffects": "NoneOnDryRun",
                "admissionReviewVersions": ["v1"],
            }],
        }));
        return;
    }

    let reason = if webhook.code == Some(403) { "Forbidden" } else { "Invalid" };
    let spec = json!({
        "failurePolicy": "Fail", "matchConstraints": { "resourceRules": [admission_rule(webhook)] },
        "validations": [{ "expression": "false", "message": webhook.message, "reason": reason }],
    });
    context.create(&VALIDATING_POLICIES, json!({ "metadata": metadata, "spec": spec }));

    let spec = json!({ "policyName": webhook.name, "validationActions": ["Deny"] });
    context.create(&VALIDATING_POLICY_BINDINGS, json!({ "metadata": metadata, "spec": spec }));
}

/// Returns the admission rule for the requests that the webhook intercepts.
fn admission_rule(webhook: &Webhook) -> Value {
    let operation = |verb: &String| match verb.as_str() {
        "create" => "CREATE",
        "update" | "patch" => "UPDATE",
        "delete" | "deletecollection" => "DELETE",
        _ => "*",
    };
    let mut operations: Vec<&str> = webhook.matching.verbs.iter().map(operation).collect();
    operations.dedup();
    if operations.is_empty() {
        operations.push(if webhook.matching.resource.is_none() { "CREATE" } else { "*" });
    }
    let resource = webhook.matching.resource.as_deref().unwrap_or("pods/eviction");
    json!({ "apiGroups": ["*"], "apiVersions": ["*"], "operations": operations, "resources": [resource] })
}
