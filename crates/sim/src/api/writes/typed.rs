//! Checks that a request body decodes as its kind and, under strict field validation, has no unknown fields.

use k8s_openapi::api::{
    apps::v1 as apps, autoscaling::v2 as autoscaling, batch::v1 as batch, coordination::v1 as coordination,
    core::v1 as core, discovery::v1 as discovery, policy::v1 as policy, scheduling::v1 as scheduling,
    storage::v1 as storage,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::request::Call;
use crate::{JsonExt, Resource, Status};

/// Decodes an object as its `k8s_openapi` type and encodes it again, which drops unknown fields.
type RoundTripFn = fn(&Value) -> Result<Value, serde_json::Error>;

fn round_trip<T: DeserializeOwned + Serialize>(value: &Value) -> Result<Value, serde_json::Error> {
    serde_json::to_value(T::deserialize(value)?)
}

fn round_trip_for(kind: &str) -> Option<RoundTripFn> {
    Some(match kind {
        "Node" => round_trip::<core::Node>,
        "Pod" => round_trip::<core::Pod>,
        "Namespace" => round_trip::<core::Namespace>,
        "ServiceAccount" => round_trip::<core::ServiceAccount>,
        "ConfigMap" => round_trip::<core::ConfigMap>,
        "Service" => round_trip::<core::Service>,
        "Event" => round_trip::<core::Event>,
        "Deployment" => round_trip::<apps::Deployment>,
        "ReplicaSet" => round_trip::<apps::ReplicaSet>,
        "StatefulSet" => round_trip::<apps::StatefulSet>,
        "DaemonSet" => round_trip::<apps::DaemonSet>,
        "Job" => round_trip::<batch::Job>,
        "CronJob" => round_trip::<batch::CronJob>,
        "PodDisruptionBudget" => round_trip::<policy::PodDisruptionBudget>,
        "Lease" => round_trip::<coordination::Lease>,
        "HorizontalPodAutoscaler" => round_trip::<autoscaling::HorizontalPodAutoscaler>,
        "VolumeAttachment" => round_trip::<storage::VolumeAttachment>,
        "PriorityClass" => round_trip::<scheduling::PriorityClass>,
        "EndpointSlice" => round_trip::<discovery::EndpointSlice>,
        _ => return None,
    })
}

/// Fails with 400 if `object` does not decode as its kind, or if it has unknown fields and the request sets
/// `fieldValidation=Strict`.
pub(super) fn check_schema(call: &Call, resource: &Resource, object: &Value) -> Result<(), Status> {
    let Some(decode) = round_trip_for(resource.kind).filter(|_| !resource.is_custom()) else { return Ok(()) };
    let Resource { kind, version, .. } = resource;
    let reject = |reason: String| {
        Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {reason}"))
    };
    let decoded = decode(object).map_err(|error| reject(format!("json: {error}")))?;
    if call.param("fieldValidation") != Some("Strict") {
        return Ok(());
    }

    let mut unknown = Vec::new();
    collect_unknown_fields(object, &decoded, "", &mut unknown);
    if unknown.is_empty() {
        return Ok(());
    }

    let list: Vec<String> = unknown.iter().map(|field| format!("unknown field {field:?}")).collect();
    Err(reject(format!("strict decoding error: {}", list.join(", "))))
}

/// Collects the paths of the fields that decoding dropped. Empty values are ignored because the types omit
/// them.
fn collect_unknown_fields(original: &Value, decoded: &Value, path: &str, unknown: &mut Vec<String>) {
    match (original, decoded) {
        (Value::Object(original), Value::Object(decoded)) => {
            for (field, value) in original {
                let path = if path.is_empty() { field.clone() } else { format!("{path}.{field}") };
                match decoded.get(field) {
                    Some(inner) => collect_unknown_fields(value, inner, &path, unknown),
                    None if value.is_blank() => {}
                    None => unknown.push(path),
                }
            }
        }
        (Value::Array(original), Value::Array(decoded)) => {
            for (index, (value, inner)) in original.iter().zip(decoded).enumerate() {
                collect_unknown_fields(value, inner, &format!("{path}[{index}]"), unknown);
            }
        }
        _ => {}
    }
}
