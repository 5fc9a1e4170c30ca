//! Tests for the drain filter chain, by example and against a table of kubectl's documented rules.

use super::*;
use crate::cluster::pod::{Owner, PodPhase, sample};
use proptest::prelude::*;
use std::time::Duration;

const NOW: Stamp = Stamp(10_000_000);

fn pod(name: &str, app: &str) -> PodRow {
    crate::cluster::pod::sample_of("shop", app, name)
}

fn daemon() -> PodRow {
    let owner = Owner {
        api_version: "apps/v1".into(),
        kind: "DaemonSet".into(),
        name: "ds".into(),
        uid: "ds".into(),
    };
    PodRow { owner: Some(owner.into()), ..sample("kube-system", "ds-1") }
}

#[test]
fn classifies_pods_like_kubectl() {
    let strict = DrainOptions { ignore_daemonsets: false, ..DrainOptions::default() };
    let defaults = DrainOptions::default();
    let forced = DrainOptions { force: true, ..DrainOptions::default() };
    let bare = PodRow { owner: None, ..sample("shop", "bare") };
    let local = sample("shop", "local").with_spec(|spec| spec.empty_dirs = vec!["cache".into()]);
    let finished = |pod: &PodRow| PodRow { phase: PodPhase::Succeeded, ..pod.clone() };
    let terminating = |pod: &PodRow| PodRow { deleting: Some(Stamp(9_000_000)), ..pod.clone() };
    let mirror = PodRow { mirror: true, ..bare.clone() };

    let kruise = PodRow {
        owner: daemon().owner.map(|owner| {
            Owner { api_version: "apps.kruise.io/v1alpha1".into(), ..Owner::clone(&owner) }.into()
        }),
        ..daemon()
    };

    let evict = "evict";
    let cases: Vec<(&str, PodRow, &DrainOptions, bool, &str)> = vec![
        ("plain", sample("shop", "a"), &defaults, true, evict),
        ("daemon, flag", daemon(), &defaults, true, "skip"),
        ("daemon, no flag", daemon(), &strict, true, "refuse"),
        ("daemon finished, no flag", finished(&daemon()), &strict, true, "finished"),
        ("daemon orphaned", daemon(), &defaults, false, "refuse"),
        ("daemon orphaned, force", daemon(), &forced, false, evict),
        ("daemon of another group", kruise, &strict, true, evict),
        ("mirror", mirror.clone(), &defaults, true, "skip"),
        ("mirror, finished", finished(&mirror), &defaults, true, "skip"),
        ("emptyDir, which is a finding", local, &defaults, true, evict),
        ("bare", bare.clone(), &defaults, true, "refuse"),
        ("bare, force", bare.clone(), &forced, true, evict),
        ("bare, finished", finished(&bare), &defaults, true, "finished"),
        ("terminating", terminating(&sample("shop", "a")), &defaults, true, "terminating"),
        ("terminating and finished", terminating(&finished(&bare)), &defaults, true, "terminating"),
        ("terminating and bare", terminating(&bare), &defaults, true, "refuse"),
        ("daemon terminating", terminating(&daemon()), &defaults, true, "skip"),
    ];

    for (case, pod, options, exists, expected) in cases {
        assert_eq!(class_name(&classify(&pod, options, exists, NOW)), expected, "{case}");
    }
}

#[test]
fn skips_terminating_pods_only_after_timeout() {
    let options = DrainOptions { skip_wait_for_delete: Duration::from_mins(1), ..DrainOptions::default() };
    let terminating =
        |since| PodRow { deleting: Some(Stamp(NOW.0 - since)), owner: None, ..sample("shop", "a") };
    assert!(matches!(classify(&terminating(60_001), &options, true, NOW), PodClass::Skip(_)));
    assert!(matches!(classify(&terminating(60_000), &options, true, NOW), PodClass::Refuse(_)));
}

#[test]
fn skips_pods_not_matching_selector() {
    let options = DrainOptions { pod_selector: "app=web".into(), ..DrainOptions::default() };
    assert_eq!(classify(&pod("a", "web"), &options, true, NOW), PodClass::Evict);
    assert!(matches!(classify(&pod("b", "db"), &options, true, NOW), PodClass::Skip(_)));
    let broken = DrainOptions { pod_selector: "app=(".into(), ..DrainOptions::default() };
    assert!(matches!(classify(&pod("a", "web"), &broken, true, NOW), PodClass::Refuse(_)));
}

/// A reference model of the rules in the documentation and messages of `kubectl drain`. The first match wins.
#[expect(
    clippy::too_many_arguments,
    clippy::fn_params_excessive_bools,
    reason = "one per property that the rules check"
)]
fn expected_class(
    selected: bool,
    long_deleted: bool,
    deleting: bool,
    finished: bool,
    owner: &str,
    set_exists: bool,
    mirror: bool,
    options: &DrainOptions,
) -> &'static str {
    let is_daemon = owner == "apps/v1 DaemonSet" && !finished;
    let rows = [
        (!selected, "skip"),
        (long_deleted, "skip"),
        (is_daemon && !set_exists && !options.force, "refuse"),
        (is_daemon && set_exists && !options.ignore_daemonsets, "refuse"),
        (is_daemon && set_exists, "skip"),
        (mirror, "skip"),
        (owner.is_empty() && !finished && !options.force, "refuse"),
        (deleting, "terminating"),
        (finished, "finished"),
        (true, "evict"),
    ];
    rows.into_iter().find(|(applies, _)| *applies).expect("the last row").1
}

fn class_name(class: &PodClass) -> &'static str {
    match class {
        PodClass::Evict => "evict",
        PodClass::Skip(_) => "skip",
        PodClass::Refuse(_) => "refuse",
        PodClass::Terminating => "terminating",
        PodClass::Finished | PodClass::Awaited => "finished",
    }
}

proptest! {
    #[test]
    fn classification_matches_the_table(
        owner in prop::sample::select(vec!["", "apps/v1 ReplicaSet", "apps/v1 DaemonSet", "apps.kruise.io/v1alpha1 DaemonSet"]),
        (finished, mirror, selected, set_exists) in any::<(bool, bool, bool, bool)>(),
        deleted_ago in prop::option::of(-100_i64..100),
        (ignore_daemonsets, force, skips) in any::<(bool, bool, bool)>(),
    ) {
        let mut pod = PodRow { phase: if finished { PodPhase::Failed } else { PodPhase::Running }, deleting: deleted_ago.map(|ago| Stamp(NOW.0 - ago * 1000)), mirror, owner: owner.split_once(' ').map(|(api_version, kind)| Owner {
                api_version: api_version.into(), kind: kind.into(), name: "o".into(), uid: "o".into(),
            }.into()), ..sample("shop", "p") };
        pod.labels.insert("app".into(), if selected { "web" } else { "db" }.into());
        let options = DrainOptions {
            ignore_daemonsets, force,
            skip_wait_for_delete: Duration::from_secs(if skips { 50 } else { 0 }),
            pod_selector: "app=web".into(),
            ..DrainOptions::default()
        };
        let class = classify(&pod, &options, set_exists, NOW);
        let long_deleted = skips && deleted_ago.is_some_and(|ago| ago > 50);
        let expected = expected_class(
            selected, long_deleted, deleted_ago.is_some(), finished, owner, set_exists, mirror, &options,
        );
        prop_assert_eq!(class_name(&class), expected);

        // The flags listed in the reasons are sufficient, and each one is necessary.
        let PodClass::Refuse(reasons) = class else { return Ok(()) };
        let with = |left_out: Option<usize>| {
            let mut allowed = options.clone();
            for (at, reason) in reasons.iter().enumerate().filter(|(at, _)| Some(*at) != left_out) {
                allowed.ignore_daemonsets |= reason.contains("--ignore-daemonsets");
                allowed.force |= reason.contains("--force");
                prop_assert!(reason.contains("--"), "{}: {}", at, reason);
            }
            Ok(class_name(&classify(&pod, &allowed, set_exists, NOW)))
        };
        prop_assert_ne!(with(None)?, "refuse");
        for at in 0..reasons.len() {
            let names = |option: &str| reasons.iter().filter(|reason| reason.contains(option)).count();
            if names("--force") <= 1 {
                prop_assert_eq!(with(Some(at))?, "refuse");
            }
        }
    }
}
