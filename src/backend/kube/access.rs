//! Checks RBAC permissions up front, so that a run does not fail midway on a missing one.

use super::Cluster;
use super::request::ApiRequest;
use super::shapes::KubeObject;
use crate::backend::error::Error;
use crate::domain::access::{AccessReview, Right};
use crate::domain::text::clean;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AccessStatus {
    allowed: bool,
    reason: String,
    evaluation_error: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WhoStatus {
    user_info: UserInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct UserInfo {
    username: String,
    groups: Vec<String>,
}

/// The superuser group, which bypasses RBAC.
const MASTERS: &str = "system:masters";

impl Cluster {
    /// Returns the authenticated user name from a SelfSubjectReview, with a warning appended if the user is in
    /// `system:masters`.
    pub async fn who(&self) -> Result<String, Error> {
        let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let to = "/apis/authentication.k8s.io/v1/selfsubjectreviews".to_owned();
        let who: KubeObject<IgnoredAny, WhoStatus> =
            self.inner.fetch(&ApiRequest::review("ask who we are", to, &body)).await?;
        let UserInfo { username, groups } = who.status.user_info;
        let all = if groups.iter().any(|group| group == MASTERS) {
            format!("; in group {MASTERS}, whose rights no role limits: better a user of your own")
        } else {
            String::new()
        };
        Ok(format!("{}{all}", clean(&username)))
    }

    /// Checks one permission with a SelfSubjectAccessReview. Returns `None` if it is allowed, or a description of the
    /// missing rule.
    ///
    /// An empty group means the core group.
    pub async fn answer(&self, right: &Right) -> Result<Option<String>, Error> {
        let place = if right.in_namespace { self.maintenance_namespace() } else { "" };
        // A role may be restricted to the maintenance lease by name, except for `create`.
        let name = if right.is_of_lease() && right.verb != "create" { super::lease::NAME } else { "" };
        let Right { verb, group, resource, subresource, .. } = right;
        self.may_named([verb, group, resource, subresource, place, name]).await
    }

    /// Checks several permissions concurrently and pairs each with its denial reason, if any.
    pub async fn answers(&self, rights: Vec<Right>) -> Result<Vec<AccessReview>, Error> {
        let asked = rights.into_iter().map(|right| async move {
            let answer = self.answer(&right).await?;
            Ok((right, answer))
        });
        futures::future::join_all(asked).await.into_iter().collect()
    }

    /// Checks whether the user may perform `verb` on a resource. Returns `None` if it is allowed, or a description of
    /// the missing rule.
    ///
    /// An empty `group` means the core group. An empty `subresource` or `namespace` means none.
    pub async fn may(
        &self,
        verb: &str,
        group: &str,
        resource: &str,
        subresource: &str,
        namespace: &str,
    ) -> Result<Option<String>, Error> {
        self.may_named([verb, group, resource, subresource, namespace, ""]).await
    }

    async fn may_named(&self, asked: [&str; 6]) -> Result<Option<String>, Error> {
        let [verb, group, resource, subresource, namespace, name] = asked;
        let body = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {
                "verb": verb, "group": group, "resource": resource, "subresource": subresource, "namespace": namespace,
                "name": name,
            }},
        });
        let to = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews".to_owned();
        let review: KubeObject<IgnoredAny, AccessStatus> =
            self.inner.fetch(&ApiRequest::review("ask for permission", to, &body)).await?;
        if review.status.allowed {
            return Ok(None);
        }
        let dot = if group.is_empty() { String::new() } else { format!(".{group}") };
        let slash = if subresource.is_empty() { String::new() } else { format!("/{subresource}") };
        let place = if namespace.is_empty() { String::new() } else { format!(" in namespace {namespace}") };
        let mut words = format!("may not {verb} {resource}{slash}{dot}{place}");
        for reason in [review.status.reason, review.status.evaluation_error] {
            if !reason.is_empty() {
                words.push_str(": ");
                words.push_str(&clean(&reason));
            }
        }
        Ok(Some(words))
    }
}
