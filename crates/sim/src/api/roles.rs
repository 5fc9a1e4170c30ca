//! Enforces pitstop's shipped RBAC roles for the users `viewer`, `oncall`, `operator` and `host-operator`.
//!
//! Use `--as viewer` or the `Impersonate-User` header to see what the console can do under
//! `assets/rbac.yaml`, with a real API server's error messages.

use std::sync::{Arc, LazyLock};

use serde::Deserialize;

use super::access::Attributes;

const MANIFEST: &str = include_str!("../../assets/rbac.yaml");

/// The paths that every authenticated user may get (`system:discovery` and `system:public-info-viewer`).
const PUBLIC_PATHS: [&str; 11] = [
    "/api",
    "/api/*",
    "/apis",
    "/apis/*",
    "/healthz",
    "/livez",
    "/openapi",
    "/openapi/*",
    "/readyz",
    "/version",
    "/version/",
];

/// The roles of a manifest. The default is the shipped one.
#[derive(Debug, Clone)]
pub(super) struct Roles(Arc<[Role]>);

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
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
}

impl Default for Roles {
    fn default() -> Self {
        // A unit test reports a manifest that cannot be parsed.
        static SHIPPED: LazyLock<Roles> =
            LazyLock::new(|| Roles::parse(MANIFEST).unwrap_or_else(|_| Roles(Arc::default())));
        SHIPPED.clone()
    }
}

impl Roles {
    pub(super) fn parse(manifest: &str) -> Result<Self, String> {
        let documents: Vec<Role> =
            serde_saphyr::from_multiple(manifest).map_err(|error| error.to_string())?;
        let is_role = |role: &Role| matches!(role.kind.as_str(), "ClusterRole" | "Role");
        Ok(Self(documents.into_iter().filter(is_role).collect()))
    }

    /// Returns `true` if the user's roles do not allow the request. Users who have no roles are unrestricted.
    pub(super) fn forbid(&self, request: &Attributes) -> bool {
        let bound: &[&str] = match request.user.as_str() {
            "viewer" => &["pitstop-viewer"],
            "oncall" => &["pitstop-viewer", "pitstop-oncall"],
            "operator" => &["pitstop-viewer", "pitstop-operator"],
            "host-operator" => &["pitstop-viewer", "pitstop-operator", "pitstop-host-access"],
            _ => return false,
        };
        let is_public = request.plural.is_empty()
            && request.verb == "get"
            && PUBLIC_PATHS.iter().any(|pattern| matches_path(pattern, &request.path));
        let mut bound_roles = self.0.iter().filter(|role| bound.contains(&role.metadata.name.as_str()));
        !is_public && !bound_roles.any(|role| role.allows(request))
    }
}

/// Matches a non-resource URL. Only a trailing `*` is a wildcard.
fn matches_path(pattern: &str, path: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == path, |prefix| path.starts_with(prefix))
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
        if !has(&self.verbs, &request.verb) {
            return false;
        }
        if request.plural.is_empty() {
            return self.non_resource_urls.iter().any(|pattern| matches_path(pattern, &request.path));
        }
        // A request without a name applies to all objects, so a rule limited to names does not match it.
        let name_matches = self.resource_names.is_empty() || self.resource_names.contains(&request.name);
        let resource_matches = has(&self.resources, &request.resource())
            || self.resources.contains(&format!("*/{}", request.subresource));
        has(&self.api_groups, &request.group) && resource_matches && name_matches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewer_is_read_only_and_operator_is_limited_to_own_lease() {
        let shipped = Roles::parse(MANIFEST).unwrap();
        let roles = &shipped.0;
        let is_forbidden = |request: &Attributes| shipped.forbid(request);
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
