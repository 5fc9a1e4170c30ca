//! The `ServiceAccount`, `RuntimeClass`, `PodSecurity` and `ResourceQuota` admission plugins, which apply to
//! every new pod.

use crate::world::controllers::quotas;
use serde_json::Value;

use crate::store::meta;
use crate::store::resources::{NAMESPACES, PODS, RESOURCE_QUOTAS, RUNTIME_CLASSES, SERVICE_ACCOUNTS};
use crate::{JsonExt, Status, Store};

/// The annotation that exempts a namespace from Pod Security, because its pods were captured without their
/// security contexts.
pub const EXEMPT: &str = "sim.pitstop.dev/pod-security-exempt";

/// The capabilities that the baseline level allows a container to add.
const BASELINE_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP \
                                     SETGID SETPCAP SETUID SYS_CHROOT";

/// Fails with the API server's 403 if the pod would not be admitted. Every namespace has a `default` service
/// account.
pub fn admit(store: &Store, pod: &Value) -> Result<(), Status> {
    let namespace = meta::namespace(pod);
    let spec = &pod["spec"];
    let name = pod["metadata"]["name"].as_str().unwrap_or(pod["metadata"]["generateName"].text());
    let account = spec["serviceAccountName"].text();
    let runtime = spec["runtimeClassName"].text();
    let denial = if !["", "default"].contains(&account)
        && store.get(&SERVICE_ACCOUNTS, namespace, account).is_none()
    {
        Some(format!(
            "error looking up service account {namespace}/{account}: serviceaccount {account:?} not found"
        ))
    } else if !runtime.is_empty() && store.get(&RUNTIME_CLASSES, "", runtime).is_none() {
        Some(format!("pod rejected: RuntimeClass {runtime:?} not found"))
    } else {
        store.get(&NAMESPACES, "", namespace).and_then(|namespace| check_security(&namespace, spec))
    };

    let denial = denial.or_else(|| {
        // A capture lacks the LimitRanges that may supply missing requests.
        let is_captured = || {
            store
                .get(&NAMESPACES, "", namespace)
                .is_some_and(|it| it["metadata"]["annotations"][EXEMPT] == "true")
        };
        let check = |quota: &Value| {
            check_quota(quota, spec).filter(|_| !is_captured()).or_else(|| quotas::excess(store, quota, pod))
        };
        store.list(&RESOURCE_QUOTAS, Some(namespace)).iter().find_map(|quota| check(quota))
    });
    denial.map_or(Ok(()), |message| Err(Status::forbidden(&PODS, name, &message)))
}

/// Requires every container to specify the CPU and memory that an unscoped quota limits.
fn check_quota(quota: &Value, spec: &Value) -> Option<String> {
    let hard = quota["spec"]["hard"].as_object().filter(|_| !quotas::is_scoped(quota))?;
    let names = ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
    let describe = |name: &str| {
        let (field, resource) = name.split_once('.').unwrap_or(("requests", name));
        // A request defaults to the limit.
        let lacks = |container: &&Value| {
            [field, "limits"].iter().all(|field| container["resources"][field][resource].is_null())
        };
        let lacking: Vec<&str> =
            containers(spec).filter(lacks).map(|container| container["name"].text()).collect();
        (!lacking.is_empty()).then(|| format!("{name} for: {}", lacking.join(",")))
    };

    let missing: Vec<String> =
        names.into_iter().filter(|name| hard.contains_key(*name)).filter_map(describe).collect();
    (!missing.is_empty())
        .then(|| format!("failed quota: {}: must specify {}", meta::name(quota), missing.join("; ")))
}

fn check_security(namespace: &Value, spec: &Value) -> Option<String> {
    let labels = &namespace["metadata"]["labels"];
    let level = labels["pod-security.kubernetes.io/enforce"].text();
    if !matches!(level, "baseline" | "restricted") || namespace["metadata"]["annotations"][EXEMPT] == "true" {
        return None;
    }
    let mut violations = baseline_violations(spec);
    if level == "restricted" {
        violations.extend(restricted_violations(spec));
    }
    let version = labels["pod-security.kubernetes.io/enforce-version"].as_str().unwrap_or("latest");
    (!violations.is_empty())
        .then(|| format!("violates PodSecurity \"{level}:{version}\": {}", violations.join(", ")))
}

/// Formats the items that match, such as `containers "a", "b"`. Returns `None` if there are none.
fn offenders<'a>(
    noun: &str,
    items: impl Iterator<Item = &'a Value>,
    is_offender: impl Fn(&Value) -> bool,
) -> Option<String> {
    let names: Vec<String> =
        items.filter(|item| is_offender(item)).map(|item| item["name"].to_string()).collect();
    let plural = if names.len() > 1 { "s" } else { "" };
    (!names.is_empty()).then(|| format!("{noun}{plural} {}", names.join(", ")))
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    spec["initContainers"].items().iter().chain(spec["containers"].items())
}

/// Formats the containers whose `securityContext` matches.
fn contexts(spec: &Value, is_offender: impl Fn(&Value) -> bool) -> Option<String> {
    offenders("container", containers(spec), |container| is_offender(&container["securityContext"]))
}

fn baseline_violations(spec: &Value) -> Vec<String> {
    let is_forbidden =
        |capability: &&Value| !BASELINE_CAPABILITIES.split(' ').any(|name| **capability == name);
    let added =
        containers(spec).flat_map(|container| container["securityContext"]["capabilities"]["add"].items());
    let added: Vec<String> = added.filter(is_forbidden).map(Value::to_string).collect();
    let capabilities =
        contexts(spec, |context| context["capabilities"]["add"].items().iter().any(|one| is_forbidden(&one)));
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|field| spec[*field] == true);
    let shared: Vec<String> = shared.map(|field| format!("{field}=true")).collect();

    let host_ports = |container: &Value| -> Vec<String> {
        let ports = container["ports"].items().iter().filter_map(|port| port["hostPort"].as_u64());
        ports.filter(|port| *port > 0).map(|port| port.to_string()).collect()
    };
    let ports = containers(spec).flat_map(host_ports).collect::<Vec<_>>().join(", ");
    let violations = [
        capabilities.map(|who| {
            let added = added.join(", ");
            format!("non-default capabilities ({who} must not include {added} in securityContext.capabilities.add)")
        }),
        (!shared.is_empty()).then(|| format!("host namespaces ({})", shared.join(", "))),
        offenders("volume", spec["volumes"].items().iter(), |volume| volume["hostPath"].is_object())
            .map(|which| format!("hostPath volumes ({which})")),
        offenders("container", containers(spec), |container| !host_ports(container).is_empty())
            .map(|who| format!("hostPort ({who} uses hostPort {ports})")),
        contexts(spec, |context| context["privileged"] == true)
            .map(|who| format!("privileged ({who} must not set securityContext.privileged=true)")),
    ];
    violations.into_iter().flatten().collect()
}

fn restricted_violations(spec: &Value) -> Vec<String> {
    // A container inherits these fields from the pod.
    let effective = |context: &Value, pointer: &str| {
        context.pointer(pointer).or(spec["securityContext"].pointer(pointer)).cloned().unwrap_or_default()
    };
    let is_confined = |context: &Value| {
        matches!(effective(context, "/seccompProfile/type").text(), "RuntimeDefault" | "Localhost")
    };
    let violations = [
        contexts(spec, |context| context["allowPrivilegeEscalation"] != false).map(|who| {
            format!("allowPrivilegeEscalation != false ({who} must set securityContext.allowPrivilegeEscalation=false)")
        }),
        contexts(spec, |context| !context["capabilities"]["drop"].items().iter().any(|name| name == "ALL"))
            .map(|who| format!("unrestricted capabilities ({who} must set securityContext.capabilities.drop=[\"ALL\"])")),
        contexts(spec, |context| effective(context, "/runAsNonRoot") != true)
            .map(|who| format!("runAsNonRoot != true (pod or {who} must set securityContext.runAsNonRoot=true)")),
        contexts(spec, |context| effective(context, "/runAsUser") == 0)
            .map(|who| format!("runAsUser=0 ({who} must not set runAsUser=0)")),
        contexts(spec, |context| !is_confined(context)).map(|who| {
            format!(
                "seccompProfile (pod or {who} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \
                 \"Localhost\")"
            )
        }),
    ];
    violations.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn enforces_the_level_of_the_namespace() {
        let check = |level: &str, spec: &Value| {
            check_security(
                &json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce": level } } }),
                spec,
            )
        };

        let plain = json!({ "containers": [{ "name": "main" }] });
        assert_eq!(check("baseline", &plain), None);
        let expected = "violates PodSecurity \"restricted:latest\": allowPrivilegeEscalation != false (container \"main\"";
        assert!(check("restricted", &plain).unwrap().starts_with(expected));

        let hardened = json!({
            "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{ "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } } }],
        });
        assert_eq!(check("restricted", &hardened), None);

        let host = json!({ "hostPID": true, "containers": [{ "name": "a", "securityContext": { "privileged": true } }] });
        assert!(
            check("baseline", &host)
                .unwrap()
                .contains("host namespaces (hostPID=true), privileged (container \"a\"")
        );
        assert_eq!(check("privileged", &host), None);
    }
}
