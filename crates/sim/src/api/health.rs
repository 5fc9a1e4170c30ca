//! The `/healthz`, `/livez` and `/readyz` endpoints, including `?verbose`, `?exclude=CHECK` and individual
//! check paths.

use axum::response::Response;

use super::request::Call;
use super::{Api, response};

/// The checks that a v1.33 server lists, in order. `readyz` adds `etcd-readiness`, `informer-sync` and
/// `shutdown`.
const CHECKS: &[&str] = &[
    "ping",
    "log",
    "etcd",
    "poststarthook/start-apiserver-admission-initializer",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/priority-and-fairness-config-consumer",
    "poststarthook/priority-and-fairness-filter",
    "poststarthook/storage-object-count-tracker-hook",
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-apiextensions-controllers",
    "poststarthook/crd-informer-synced",
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/start-cluster-authentication-info-controller",
    "poststarthook/start-kube-apiserver-identity-lease-controller",
    "poststarthook/start-legacy-token-tracking-controller",
    "poststarthook/start-service-ip-repair-controllers",
    "poststarthook/rbac/bootstrap-roles",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/priority-and-fairness-config-producer",
    "poststarthook/bootstrap-controller",
    "poststarthook/start-kubernetes-service-cidr-controller",
    "poststarthook/aggregator-reload-proxy-client-cert",
    "poststarthook/start-kube-aggregator-informers",
    "poststarthook/apiservice-registration-controller",
    "poststarthook/apiservice-status-available-controller",
    "poststarthook/apiservice-discovery-controller",
    "poststarthook/kube-apiserver-autoregistration",
    "autoregister-completion",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/apiservice-openapiv3-controller",
];

/// Handles a health path such as `readyz` or `livez/ping`.
pub(super) fn handle(api: &Api, path: &str, call: &Call) -> Response {
    let (kind, single) = path.split_once('/').unwrap_or((path, ""));
    let passes = |check: &str| api.has_quorum() || !matches!(check, "etcd" | "etcd-readiness");
    let mut checks: Vec<&str> = CHECKS.to_vec();
    if kind == "readyz" {
        checks.insert(3, "etcd-readiness");
        checks.insert(4, "informer-sync");
        checks.push("shutdown");
    }

    if !single.is_empty() {
        return match checks.iter().find(|check| **check == single) {
            None => response::text(404, "404 page not found\n"),
            Some(check) if passes(check) => response::text(200, "ok"),
            Some(_) => response::text(500, "internal server error: reason withheld\n"),
        };
    }

    let mut lines = String::new();
    let mut healthy = true;
    for check in checks {
        let (sign, result) = match check {
            _ if call.param("exclude") == Some(check) => ('+', "excluded: ok"),
            _ if passes(check) => ('+', "ok"),
            _ => ('-', "failed: reason withheld"),
        };
        healthy &= sign == '+';
        lines.push_str(&format!("[{sign}]{check} {result}\n"));
    }

    match (healthy, call.flag("verbose")) {
        (true, false) => response::text(200, "ok"),
        (true, true) => response::text(200, format!("{lines}{kind} check passed\n")),
        (false, _) => response::text(500, format!("{lines}{kind} check failed\n")),
    }
}
