//! Checks RBAC permissions up front, so that a run does not fail midway on a missing one.

use crate::Result;
use crate::error::affix;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::client::shapes::KubeObject;
use crate::kube::own::lease::LEASE_NAME;
use k8s_openapi::api::authentication::v1::SelfSubjectReviewStatus;
use k8s_openapi::api::authorization::v1::SubjectAccessReviewStatus;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::run::access::{AccessReview, Permission};
use serde::de::IgnoredAny;
use serde_json::json;

/// The superuser group, which bypasses RBAC.
const SUPERUSER_GROUP: &str = "system:masters";

impl Cluster {
    /// Returns the authenticated user name from a SelfSubjectReview, with a warning appended if the user is
    /// in `system:masters`.
    pub async fn whoami(&self) -> Result<String> {
        let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let url = "/apis/authentication.k8s.io/v1/selfsubjectreviews".to_owned();
        let review: KubeObject<IgnoredAny, SelfSubjectReviewStatus> =
            self.fetch(&ApiRequest::review("identify the current user", url, &body)).await?;
        let user = review.status.user_info.unwrap_or_default();
        let mut name = sanitize(&user.username.unwrap_or_default());
        if user.groups.iter().flatten().any(|group| group == SUPERUSER_GROUP) {
            name.push_str(&format!(
                "; in group {SUPERUSER_GROUP}, which bypasses RBAC (prefer a personal user)"
            ));
        }
        Ok(name)
    }

    /// Checks one permission with a SelfSubjectAccessReview. Returns `None` if it is allowed, or a
    /// description of the missing rule.
    ///
    /// An empty group means the core group.
    pub async fn review_permission(&self, permission: &Permission) -> Result<Option<String>> {
        let namespace = if permission.in_namespace { self.maintenance_namespace() } else { "" };
        // A role may be restricted to the maintenance lease by name.
        let name = if permission.is_for_lease() { LEASE_NAME } else { "" };
        let Permission { verb, group, resource, subresource, .. } = permission;
        self.submit_access_review([verb, group, resource, subresource, namespace, name]).await
    }

    /// Checks several permissions concurrently and pairs each with its denial reason, if any.
    pub async fn review_permissions(&self, permissions: Vec<Permission>) -> Result<Vec<AccessReview>> {
        let reviews = permissions.into_iter().map(|permission| async move {
            let denial = self.review_permission(&permission).await?;
            Ok((permission, denial))
        });
        futures::future::join_all(reviews).await.into_iter().collect()
    }

    /// Checks whether the user may perform `verb` on a resource. Returns `None` if it is allowed, or a
    /// description of the missing rule.
    ///
    /// An empty `group` means the core group. An empty `subresource` or `namespace` means none.
    pub async fn review_access(
        &self,
        verb: &str,
        group: &str,
        resource: &str,
        subresource: &str,
        namespace: &str,
    ) -> Result<Option<String>> {
        self.submit_access_review([verb, group, resource, subresource, namespace, ""]).await
    }

    /// Checks `rule` for one object. Returns `None` if it is allowed, or a description of the missing rule.
    ///
    /// An empty `name` means every object, and an empty `namespace` means none.
    pub async fn review_object_access(
        &self,
        (verb, group, resource): (&str, &str, &str),
        namespace: &str,
        name: &str,
    ) -> Result<Option<String>> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        self.submit_access_review([verb, group, resource, subresource, namespace, name]).await
    }

    async fn submit_access_review(&self, attributes: [&str; 6]) -> Result<Option<String>> {
        let [verb, group, resource, subresource, namespace, name] = attributes;
        let body = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {
                "verb": verb, "group": group, "resource": resource, "subresource": subresource, "namespace": namespace,
                "name": name,
            }},
        });

        let url = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews".to_owned();
        let review: KubeObject<IgnoredAny, SubjectAccessReviewStatus> =
            self.fetch(&ApiRequest::review("check RBAC permissions", url, &body)).await?;
        if review.status.allowed {
            return Ok(None);
        }

        let resource = format!("{resource}{}{}", affix("/", subresource, ""), affix(".", group, ""));
        let reasons = [review.status.reason, review.status.evaluation_error].into_iter().flatten();
        let reasons: String = reasons.map(|reason| affix(": ", &sanitize(&reason), "")).collect();
        Ok(Some(format!(
            "no permission to {verb} {resource}{}{reasons}",
            affix(" in namespace ", namespace, "")
        )))
    }
}
