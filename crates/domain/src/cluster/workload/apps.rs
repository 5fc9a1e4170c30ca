//! Groups pods by workload, counts the Ready ones and explains why the others are not Ready.

use crate::base::ids::Text;
use crate::base::offender::Offender;
use crate::base::time::Stamp;
use crate::cluster::pod::{PodPhase, PodRow, READINESS_GATES_NOT_READY};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The top-level workload that manages a pod: a Deployment rather than its ReplicaSet.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Application {
    pub namespace: Text,
    pub kind: Text,
    pub name: Text,
}

impl Application {
    /// Returns the workload that manages `pod`, or `None` for bare pods, static pods and pods that run to
    /// completion.
    pub fn from_pod(pod: &PodRow) -> Option<Self> {
        let owner = pod.owner.as_ref().filter(|owner| owner.kind != "Node" && !pod.runs_to_completion())?;
        // It serves no client, and its operator replaces its owner along with it.
        if pod.is_runner_listener() {
            return None;
        }
        let name = pod.workload()?;
        let kind = match owner.kind.as_str() {
            _ if name == owner.name.as_str() => owner.kind.clone(),
            _ if pod.labels.contains_key("pod-template-hash") => "Deployment".into(),
            _ => "Rollout".into(),
        };
        Some(Self { namespace: pod.key.namespace.clone(), kind, name: name.into() })
    }

    /// Like [`Self::from_pod`], with the owner or the pod itself for one that has no such workload.
    pub fn owning(pod: &PodRow) -> Self {
        Self::from_pod(pod).unwrap_or_else(|| Self {
            namespace: pod.key.namespace.clone(),
            kind: pod.owner.as_ref().map_or_else(|| "Pod".into(), |owner| owner.kind.clone()),
            name: pod.application().into(),
        })
    }

    /// Returns the application that an offender of the check `applications` stands for.
    pub fn of_offender(offender: &Offender) -> Self {
        let namespace = offender.namespace.as_deref().unwrap_or_default().into();
        Self { namespace, kind: offender.kind.as_str().into(), name: offender.name.as_str().into() }
    }

    /// Returns `namespace/name`.
    pub fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl_display!(Application, |app| "{} {}/{}", app.kind, app.namespace, app.name);

/// The longest plausible startup time. A pod that became Ready later than this after its creation is assumed
/// to have been Ready before, and is not measured.
pub const MAX_STARTUP_TIME: Duration = Duration::from_mins(15);

/// Returns how many Ready pods an application needs to count as recovered: as many as it had, unless it has
/// been scaled down since. If its size is unknown, the earlier count applies.
pub fn required_ready<N: Ord>(before: N, desired: Option<N>) -> N {
    match desired {
        Some(desired) => before.min(desired),
        None => before,
    }
}

/// Returns how long an application gets to recover if its pods usually need `startup_time`.
pub fn recovery_timeout(startup_time: Duration) -> Duration {
    Duration::from_mins(2) + startup_time * 3
}

/// The desired replica count of an application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppSize {
    pub app: Application,
    pub desired: usize,
    /// The reason why its pods cannot be created, if any.
    pub failure: Option<String>,
}

/// The pods of an application that are neither finished nor terminating.
#[derive(Debug, Clone, Default)]
pub struct AppPods<'a> {
    pub ready: Vec<&'a PodRow>,
    /// Includes those that are Ready between two crashes.
    pub unready: Vec<&'a PodRow>,
}

impl<'a> AppPods<'a> {
    pub fn all(&self) -> impl Iterator<Item = &'a PodRow> {
        self.ready.iter().chain(&self.unready).copied()
    }

    /// Returns the `apiVersion` of the pods' controller if it is a custom resource.
    pub fn custom_api_version(&self) -> Option<Text> {
        let owner = self.all().find_map(|pod| pod.owner.as_ref())?;
        (!owner.is_builtin()).then(|| owner.api_version.clone())
    }

    pub fn most_restarts(&self) -> Option<u32> {
        self.all().map(|pod| pod.restarts).max()
    }

    /// Estimates how long a pod takes from its scheduling to Ready, or returns zero if no pod can be
    /// measured.
    ///
    /// Uses the fastest pod, because one that restarted or whose node was down became Ready a second time.
    pub fn startup_time(&self) -> Duration {
        let never_restarted = self.ready.iter().filter(|pod| pod.restarts == 0);
        let spans = never_restarted.filter_map(|pod| {
            let scheduled = pod.created?.plus(Duration::from_secs(pod.unscheduled_secs.unwrap_or(0).into()));
            Some(pod.ready_changed?.since(scheduled))
        });
        spans.filter(|span| *span <= MAX_STARTUP_TIME).min().unwrap_or_default()
    }
}

/// The state of an application before its node was disrupted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppBefore {
    #[serde(flatten)]
    pub app: Application,
    pub ready: usize,
    #[serde(rename = "starts_in_seconds", with = "crate::base::time::seconds")]
    pub starts_in: Duration,
    /// The `apiVersion` of the application if it is a custom resource that controls its pods directly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_version: Option<Text>,
    /// The highest restart count among its pods. Older releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// Older releases did not record it, so their applications count as released since.
    #[serde(default, skip_serializing_if = "PodOrigin::is_empty")]
    pub origin: PodOrigin,
}

/// What separates the pods that a run answers for from a release and from earlier failures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodOrigin {
    /// The hashes of the pod templates, each with whether a pod of it was healthy.
    pub revisions: BTreeMap<Text, bool>,
    /// The pods of those healthy templates that were failing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<Text>,
    /// When the newest pod from before the run was created.
    pub newest: Option<Stamp>,
}

impl PodOrigin {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl AppBefore {
    pub fn of(app: &Application, pods: &AppPods<'_>) -> Self {
        Self {
            app: app.clone(),
            ready: pods.ready.len(),
            starts_in: pods.startup_time(),
            api_version: pods.custom_api_version(),
            restarts: pods.most_restarts(),
            origin: PodOrigin::default(),
        }
    }

    /// Returns how long its pods take to start, if that could be measured.
    pub fn usual_startup(&self) -> Option<Duration> {
        (!self.starts_in.is_zero()).then_some(self.starts_in)
    }
}

/// Groups pods by application, skipping finished and terminating pods.
pub fn group_by_app<'a>(
    pods: impl IntoIterator<Item = &'a PodRow>,
    now: Stamp,
) -> BTreeMap<Application, AppPods<'a>> {
    let mut apps: BTreeMap<Application, AppPods<'_>> = BTreeMap::new();
    for pod in pods.into_iter().filter(|pod| pod.is_active()) {
        if let Some(app) = Application::from_pod(pod) {
            let app_pods = apps.entry(app).or_default();
            if pod.is_serving(now) { app_pods.ready.push(pod) } else { app_pods.unready.push(pod) }
        }
    }
    apps
}

/// Builds the offender for an application that has fewer than `desired` Ready pods, with the likely cause and
/// a hint.
pub fn under_replicated(
    app: &Application,
    pods: &AppPods<'_>,
    desired: usize,
    failure: Option<&str>,
) -> Offender {
    // A pod that is Ready between two crashes does not count as healthy, but the count must match kubectl's.
    let ready = pods.ready.len() + pods.unready.iter().filter(|pod| pod.has_ready_condition).count();
    let ready_summary = format!("has {ready}/{desired} pods Ready");
    let offender = |message: String| {
        Offender::new(app.kind.as_str(), app.name.as_str(), message).in_namespace(&app.namespace)
    };
    let namespace = &app.namespace;
    // Prefer a pod with a waiting reason over one that is only starting.
    let rank = |pod: &&&PodRow| {
        (!pod.has_ready_condition, pod.waiting.is_some() || pod.crash.is_some(), pod.restarts)
    };
    let Some(pod) = pods.unready.iter().max_by_key(rank) else {
        let reason = failure.unwrap_or("the remaining pods were not created");
        let hint = crate::cmd!("kubectl -n {} describe {} {}", namespace, app.kind.to_lowercase(), app.name);
        return offender(format!("{ready_summary}: {reason}")).hint(hint);
    };

    // A container that crashes has a waiting reason for only a part of each cycle.
    let has_crashed = pod.waiting.is_none() && pod.crash.is_some();
    let has_restarted = has_crashed && pod.has_ready_condition;
    let default_reason = match pod.phase {
        _ if has_crashed => "crashing",
        PodPhase::Pending => "not started",
        _ => "not Ready",
    };
    let reason = pod.waiting.as_deref().unwrap_or(default_reason);
    let name = &pod.key.name;
    let describe = crate::cmd!("kubectl -n {} describe pod {}", namespace, name);
    let hint = match reason.split([':', ' ']).next().unwrap_or_default() {
        "Unschedulable" => format!("free up capacity or uncordon a node: {describe}"),
        "ImagePullBackOff" | "ErrImagePull" => {
            format!("check that the image exists and the registry is reachable: {describe}")
        }
        "CrashLoopBackOff" => crate::cmd!("kubectl -n {} logs {} --previous", namespace, name),
        _ if has_restarted => crate::cmd!("kubectl -n {} logs {} --previous", namespace, name),
        _ if has_crashed => crate::cmd!("kubectl -n {} logs {}", namespace, name),
        READINESS_GATES_NOT_READY => {
            format!("check the controller that sets this readiness gate: {describe}")
        }
        _ if pod.phase == PodPhase::Running && pod.waiting.is_none() => {
            format!("check its readiness probe and its logs: {describe}")
        }
        _ => format!("check for a missing image, volume or secret: {describe}"),
    };

    let since = pods.unready.iter().filter_map(|pod| unready_since(pod)).min();
    let offender = if has_restarted {
        offender(format!("{ready_summary}, but {name} has just restarted after a crash"))
    } else {
        offender(format!("{ready_summary}: {reason} ({name})"))
    };
    Offender { pod: Some(name.to_string()), since, ..offender }.on_node(pod.node.as_ref()).hint(hint)
}

/// Returns the time since which an unready pod has not been Ready.
pub fn unready_since(pod: &PodRow) -> Option<Stamp> {
    pod.ready_changed.or(pod.created)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::{Owner, sample};

    #[test]
    fn pod_that_is_ready_after_a_crash_is_described_as_ready() {
        let crash =
            crate::cluster::workload::crash::Crash { ran: Duration::ZERO, restarted: None, restarts: 1 };
        for (ready, expected) in [
            (true, "has 1/1 pods Ready, but web-1 has just restarted after a crash"),
            (false, "has 0/1 pods Ready: crashing (web-1)"),
        ] {
            let pod = PodRow {
                has_ready_condition: ready,
                crash: Some(Box::new(crash)),
                ..sample("shop", "web-1")
            };
            let app = Application::from_pod(&pod).unwrap();
            let pods = AppPods { ready: Vec::new(), unready: vec![&pod] };
            assert_eq!(under_replicated(&app, &pods, 1, None).what, expected);
        }
    }

    #[test]
    fn resolves_top_level_workload_of_pod() {
        let mut pod = sample("shop", "web-5d9-a");
        assert_eq!(
            Application::from_pod(&pod).map(|app| app.to_string()).as_deref(),
            Some("ReplicaSet shop/web")
        );

        let owned = |kind: &str, name: &str| Owner {
            api_version: "apps/v1".into(),
            kind: kind.into(),
            name: name.into(),
            uid: "u".into(),
        };

        pod.owner = Some(owned("ReplicaSet", "web-5d9").into());
        pod.labels.insert("pod-template-hash".into(), "5d9".into());
        assert_eq!(
            Application::from_pod(&pod).map(|app| app.to_string()).as_deref(),
            Some("Deployment shop/web")
        );

        pod.owner = Some(owned("Job", "migrate").into());
        assert_eq!(Application::from_pod(&pod), None);
        let step = PodRow { owner: Some(owned("Workflow", "export").into()), may_exit: true, ..pod };
        assert_eq!(Application::from_pod(&step), None);
    }

    #[test]
    fn under_replicated_reports_workload_and_waiting_reason() {
        let waiting_pod = |name: &str, reason: Option<&str>| PodRow {
            has_ready_condition: false,
            waiting: reason.map(str::to_owned),
            ..sample("shop", name)
        };
        let pods = [sample("shop", "a"), waiting_pod("b", None), waiting_pod("c", Some("ImagePullBackOff"))];
        let apps = group_by_app(&pods, Stamp(0));
        let (app, pods) = apps.first_key_value().expect("an application");
        let offender = under_replicated(app, pods, 3, None);
        assert_eq!(offender.describe(), "shop/web has 1/3 pods Ready: ImagePullBackOff (c)");
        assert!(offender.hint.is_some_and(|hint| hint.contains("registry")));

        let ready = |secs: i64, restarts| PodRow {
            created: Some(Stamp(0)),
            ready_changed: Some(Stamp(secs * 1000)),
            restarts,
            ..sample("shop", "d")
        };

        let late = ready(600, 0);
        let quick = ready(20, 0);
        let restarted = ready(5, 1);
        let app_pods = AppPods { ready: vec![&late, &quick, &restarted], unready: Vec::new() };
        assert_eq!(app_pods.startup_time(), Duration::from_secs(20));

        let offender = under_replicated(app, &AppPods::default(), 2, Some("exceeded quota: pods"));
        assert_eq!(offender.describe(), "shop/web has 0/2 pods Ready: exceeded quota: pods");
    }

    #[test]
    fn terminating_and_finished_pods_are_no_replicas() {
        let pods = [
            sample("shop", "ready"),
            PodRow { has_ready_condition: false, ..sample("shop", "starting") },
            PodRow { deleting: Some(Stamp(0)), ..sample("shop", "terminating") },
            PodRow { has_ready_condition: false, phase: PodPhase::Failed, ..sample("shop", "evicted") },
            sample("other", "namesake"),
        ];
        let counts: Vec<_> =
            group_by_app(&pods, Stamp(0)).values().map(|it| (it.ready.len(), it.unready.len())).collect();
        assert_eq!(counts, [(1, 0), (1, 1)]);
    }
}
