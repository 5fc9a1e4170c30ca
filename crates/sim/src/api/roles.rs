//! Enforces pitstop's shipped RBAC roles for the users `viewer`, `operator` and `host-operator`.
//!
//! Use `--as viewer` or the `Impersonate-User` header to see what the console can do under `assets/rbac.yaml`, with a
//! real API server's error messages.

use std::sync::OnceLock;

use serde::Deserialize;

use super::access::Attributes;

const MANIFEST: &str = include_str!("../../assets/rbac.yaml");

/// The parts of a manifest document that grant permissions.
#[derive(Debug, Clone, Deserialize)]
struct Role {
    kind: String,
    metadata: Metadata,
    #[serde(default)]
    rules: Vec<Rule>,
}

#[derive(Debug, Clone, Deserialize)]
struct Metadata {
    name: String,
    #[serde(default)]
    namespace: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Rule {
    api_groups: Vec<String>,
    resources: Vec<String>,
    verbs: Vec<String>,
    resource_names: Vec<String>,
}

/// Returns the manifest's roles, or none if it cannot be parsed. A unit test reports the parse error.
fn roles() -> &'static [Role] {
    static ROLES: OnceLock<Vec<Role>> = OnceLock::new();
    ROLES.get_or_init(|| parse_roles().unwrap_or_default())
}

fn parse_roles() -> Result<Vec<Role>, String> {
    let documents: Vec<Role> = serde_saphyr::from_multiple(MANIFEST).map_err(|error| error.to_string())?;
    Ok(documents.into_iter().filter(|role| matches!(role.kind.as_str(), "ClusterRole" | "Role")).collect())
}

/// Returns `true` if the user's roles do not allow the request. All other users are unrestricted.
pub(super) fn is_forbidden(request: &Attributes) -> bool {
    let bound: &[&str] = match request.user.as_str() {
        "viewer" => &["pitstop-viewer"],
        "operator" => &["pitstop-viewer", "pitstop-operator"],
        "host-operator" => &["pitstop-viewer", "pitstop-operator", "pitstop-host-access"],
        _ => return false,
    };
    // Non-resource paths are open to all authenticated users (`system:discovery`, `system:public-info-viewer`).
    if request.plural.is_empty() {
        return false;
    }
    let mut bound_roles = roles().iter().filter(|role| bound.contains(&role.metadata.name.as_str()));
    !bound_roles.any(|role| role.allows(request))
}

impl Role {
    fn allows(&self, request: &Attributes) -> bool {
        let is_in_scope = self.kind == "ClusterRole" || self.metadata.namespace == request.namespace;
        is_in_scope && self.rules.iter().any(|rule| rule.allows(request))
    }
}

impl Rule {
    /// Matches a request as the RBAC authorizer does (`rbac/v1/evaluation_helpers.go`).
    fn allows(&self, request: &Attributes) -> bool {
        let has = |list: &[String], value: &str| list.iter().any(|item| item == "*" || item == value);
        // A request without a name applies to all objects, so a rule limited to names does not match it.
        let name_matches = self.resource_names.is_empty() || self.resource_names.contains(&request.name);
        let resource = request.resource();
        let any_resource = resource.split_once('/').map(|(_, subresource)| format!("*/{subresource}"));
        has(&self.verbs, &request.verb)
            && has(&self.api_groups, &request.group)
            && (has(&self.resources, &resource)
                || any_resource.is_some_and(|any| self.resources.contains(&any)))
            && name_matches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewer_is_read_only_and_operator_is_limited_to_own_lease() {
        let roles = parse_roles().unwrap();
        let named = |name: &str| roles.iter().filter(|role| role.metadata.name == name).collect::<Vec<_>>();
        assert_eq!((named("pitstop-viewer").len(), named("pitstop-operator").len()), (1, 2), "{roles:?}");
        for role in named("pitstop-viewer") {
            let verbs = role.rules.iter().flat_map(|rule| &rule.verbs);
            assert!(verbs.clone().all(|verb| ["get", "list", "watch"].contains(&verb.as_str())), "{role:?}");
            let mut resources = role.rules.iter().flat_map(|rule| &rule.resources);
            assert!(!resources.any(|resource| resource == "secrets" || resource == "*"), "{role:?}");
        }
        let lease = |user: &str, verb: &str, name: &str, namespace: &str| Attributes {
            verb: verb.into(),
            group: "coordination.k8s.io".into(),
            plural: "leases".into(),
            name: name.into(),
            namespace: namespace.into(),
            user: user.into(),
            ..Attributes::default()
        };
        assert!(!is_forbidden(&lease("operator", "patch", "pitstop", "kube-system")));
        assert!(is_forbidden(&lease("operator", "patch", "kube-scheduler", "kube-system")));
        assert!(is_forbidden(&lease("operator", "patch", "pitstop", "default")));
        assert!(is_forbidden(&lease("viewer", "patch", "pitstop", "kube-system")));
        assert!(!is_forbidden(&lease("viewer", "get", "pitstop", "kube-system")));
        assert!(!is_forbidden(&lease("somebody", "patch", "pitstop", "kube-system")));
    }
}
