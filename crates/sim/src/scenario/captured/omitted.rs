//! Creates stand-ins for the objects that a capture omits, so that a simulation does not report them as
//! missing.

use serde_json::{Value, json};

use super::Capture;
use crate::api::writes::pod_admission::EXEMPT;
use crate::store::resources::{NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PRIORITY_CLASSES};
use crate::world::context::Context;
use crate::world::controllers::attachments::bound_claim;
use crate::world::read::{Key, items, text};

/// Creates the claims and priority classes of the pods if the capture has none of that kind, and exempts the
/// namespaces from Pod Security.
pub(super) fn create_stand_ins(context: &Context, capture: &Capture) {
    let lacks = |kind: &str| capture.of_kind(kind).next().is_none();
    let lacks_claims = lacks("PersistentVolumeClaim");
    let lacks_classes = lacks("PriorityClass");
    for pods in &capture.pods {
        let spec = &capture.specs[pods.spec];
        let class = text(spec, "/priorityClassName");
        if lacks_classes && !class.is_empty() && !class.starts_with("system-") {
            context.create(&PRIORITY_CLASSES, json!({ "metadata": { "name": class }, "value": 0 }));
        }
        let claims =
            items(spec, "/volumes").iter().map(|volume| text(volume, "/persistentVolumeClaim/claimName"));
        for claim in claims.filter(|claim| lacks_claims && !claim.is_empty()) {
            let namespace = text(&pods.metadata, "/namespace");
            context.create(&PERSISTENT_VOLUME_CLAIMS, bound_claim(namespace, claim, &Value::Null));
        }
    }

    for namespace in capture.of_kind("Namespace") {
        let has_quota = capture
            .of_kind("ResourceQuota")
            .any(|quota| quota["metadata"]["namespace"] == namespace["metadata"]["name"]);
        if has_quota || namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"].is_string() {
            context.modify(&NAMESPACES, &Key::of(namespace), |object| {
                object["metadata"]["annotations"][EXEMPT] = "true".into();
            });
        }
    }
}
