//! Enforces pitstop's shipped RBAC roles for the users `viewer` and `operator`.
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
    ROLES.get_or_init(|| read().unwrap_or_default())
}

fn read() -> Result<Vec<Role>, String> {
    let all: Vec<Role> = serde_saphyr::from_multiple(MANIFEST).map_err(|error| error.to_string())?;
    Ok(all.into_iter().filter(|role| matches!(role.kind.as_str(), "ClusterRole" | "Role")).collect())
}

/// Returns `true` if the user's roles do not allow the request. All users other than `viewer` and `operator` are
/// unrestricted.
pub(super) fn forbid(what: &Attributes) -> bool {
    let bound: &[&str] = match what.user.as_str() {
        "viewer" => &["pitstop-viewer"],
        "operator" => &["pitstop-viewer", "pitstop-operator"],
        _ => return false,
    };
    // Non-resource paths are open to all authenticated users (`system:discovery`, `system:public-info-viewer`).
    if what.plural.is_empty() {
        return false;
    }
    let mut mine = roles().iter().filter(|role| bound.contains(&role.metadata.name.as_str()));
    !mine.any(|role| role.allows(what))
}

impl Role {
    fn allows(&self, what: &Attributes) -> bool {
        let is_here = self.kind == "ClusterRole" || self.metadata.namespace == what.namespace;
        is_here && self.rules.iter().any(|rule| rule.allows(what))
    }
}

impl Rule {
    /// Matches a request as the RBAC authorizer does (`rbac/v1/evaluation_helpers.go`).
    fn allows(&self, what: &Attributes) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|item| item == "*" || item == wanted);
        // A request without a name applies to all objects, so a rule limited to names does not match it.
        let is_named = self.resource_names.is_empty() || self.resource_names.contains(&what.name);
        has(&self.verbs, &what.verb)
            && has(&self.api_groups, &what.group)
            && has(&self.resources, &what.resource())
            && is_named
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_is_read_and_the_viewer_writes_nothing() {
        let roles = read().unwrap();
        let of = |name: &str| roles.iter().filter(|role| role.metadata.name == name).collect::<Vec<_>>();
        assert_eq!((of("pitstop-viewer").len(), of("pitstop-operator").len()), (1, 2), "{roles:?}");
        for role in of("pitstop-viewer") {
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
        assert!(!forbid(&lease("operator", "patch", "pitstop", "kube-system")));
        assert!(forbid(&lease("operator", "patch", "kube-scheduler", "kube-system")));
        assert!(forbid(&lease("operator", "patch", "pitstop", "default")));
        assert!(forbid(&lease("viewer", "patch", "pitstop", "kube-system")));
        assert!(!forbid(&lease("viewer", "get", "pitstop", "kube-system")));
        assert!(!forbid(&lease("somebody", "patch", "pitstop", "kube-system")));
    }
}
