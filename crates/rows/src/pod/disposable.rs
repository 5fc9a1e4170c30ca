//! Finds the volumes that are declared to hold nothing worth keeping.

use crate::pod_markers::PodAnnotations;
use serde::Deserialize;

/// Linkerd's injector does not record the volumes that it adds.
const LINKERD_VOLUMES: [&str; 2] = ["linkerd-identity-end-entity", "linkerd-proxy-init-xtables-lock"];

/// What Istio's injector has added to a pod.
#[derive(Default, Deserialize)]
struct Injection {
    volumes: Option<Vec<String>>,
}

/// Returns whether the volume `name` is declared disposable.
pub(super) fn is_declared(name: &str, annotations: &PodAnnotations) -> bool {
    let is_listed = |list: &String| list.split(',').any(|listed| listed.trim() == name);
    let is_injected = |status: &String| {
        // An annotation that cannot be read declares nothing.
        let injection: Injection = serde_json::from_str(status).unwrap_or_default();
        injection.volumes.iter().flatten().any(|added| added == name)
    };

    annotations.disposable_volumes.as_ref().is_some_and(is_listed)
        || annotations.istio_status.as_ref().is_some_and(is_injected)
        || (annotations.linkerd_version.is_some() && LINKERD_VOLUMES.contains(&name))
}

#[cfg(test)]
mod tests {
    use crate::{PodWire, Wire};
    use pitstop_domain::cluster::pod::DISPOSABLE_VOLUMES;
    use serde_json::json;

    #[test]
    fn only_declared_volumes_are_disposable() {
        let (cache, envoy, identity) = ("cache", "istio-envoy", "linkerd-identity-end-entity");
        let cases = [
            ("other", "cache", vec![cache, envoy, identity]),
            (DISPOSABLE_VOLUMES, "tmp, cache", vec![envoy, identity]),
            (DISPOSABLE_VOLUMES, "cache-2,", vec![cache, envoy, identity]),
            ("sidecar.istio.io/status", r#"{"volumes":["istio-envoy"]}"#, vec![cache, identity]),
            ("sidecar.istio.io/status", r#"{"volumes":null}"#, vec![cache, envoy, identity]),
            ("sidecar.istio.io/status", "istio-envoy", vec![cache, envoy, identity]),
            ("linkerd.io/proxy-version", "edge-25.1.1", vec![cache, envoy]),
        ];

        let volumes = [cache, envoy, identity].map(|name| json!({"name": name, "emptyDir": {}}));
        for (key, value, expected) in cases {
            let pod = json!({"metadata": {"annotations": {key: value}}, "spec": {"volumes": volumes}});
            let row = serde_json::from_value::<PodWire>(pod).unwrap().into_row().unwrap();
            let names: Vec<&str> = row.erased_volumes().map(|volume| volume.name.as_str()).collect();
            assert_eq!(names, expected, "{key}: {value}");
        }
    }
}
