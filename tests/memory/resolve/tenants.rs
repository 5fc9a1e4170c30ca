//! `resolve` for a user whose rights end at one namespace.

use super::fixture::{APP, Fixture};
use crate::printed::printed;
use pitstop::commands::resolve::{self, ResolveArgs};
use pitstop::domain::{Exit, Policy, Remedy};
use pitstop::sim::store::resources::RESOURCE_QUOTAS;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

const SINGLE: &str = "kind = 'Deployment', port = 80, budget = { min_available = 1 }";
const PAIR: &str = "kind = 'Deployment', port = 80, replicas = 2, budget = { min_available = 2 }";
const MEMBERS: &str = "kind = 'StatefulSet', replicas = 3, budget = { max_unavailable = 0 }";

/// Starts a cluster whose user may do anything in `shop`, and may also have `pitstop-viewer`.
fn tenant(fields: &str, is_viewer: bool) -> Fixture {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 4 }}\nworkload = [{{ namespace = 'shop', name = 'app', {fields} }}]"
    );
    let env = TestEnv::with_user(&scenario, Some("oncall"));
    let mut roles = "kind: Role\nmetadata: {name: pitstop-oncall, namespace: shop}\n\
        rules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*']}]\n"
        .to_owned();
    if is_viewer {
        roles += "---\n";
        roles += &include_str!("../../../assets/rbac.yaml").replace("name: pitstop-oncall", "name: unbound");
    }
    env.sim.faults().use_roles(&roles).expect("a manifest");
    Fixture { env }
}

async fn resolve(fixture: &Fixture, args: ResolveArgs) -> (Option<Exit>, String) {
    let (policy, options) = (Policy::default(), crate::interrupted::repeated::yes());
    let (result, lines) =
        Box::pin(printed(resolve::run(fixture.env.backends.clone(), &policy, &args, &options))).await;
    (result.ok(), lines.join("\n"))
}

fn for_app(remedy: Option<Remedy>) -> ResolveArgs {
    ResolveArgs { budgets: vec![APP.to_owned()], remedy, ..ResolveArgs::default() }
}

#[tokio::test(start_paused = true)]
async fn namespace_alone_gives_the_cause_and_commands() {
    for (fields, expected, command) in [
        (SINGLE, Remedy::Surge, "kubectl -n shop scale deployment/app"),
        // It moves the pod of whichever node is being drained.
        (PAIR, Remedy::Restart, "kubectl -n shop rollout restart"),
        (MEMBERS, Remedy::Relax, "pitstop resolve shop/app --node"),
    ] {
        let fixture = tenant(fields, false);
        fixture.cordon_node_of("shop", "app");
        let recommended = fixture.diagnose(APP).await.recommendation().expect("a recommendation");
        assert_eq!(recommended.remedy, expected);
        assert!(recommended.commands[0].starts_with(command), "{recommended:?}");

        for remedy in [None, Some(expected)] {
            let (exit, text) = Box::pin(resolve(&fixture, for_app(remedy))).await;
            assert_eq!(
                (exit, text.matches("nodes and capacity").count()),
                (Some(Exit::Findings), 1),
                "{text}"
            );
        }
        assert_eq!(fixture.write_requests(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn namespace_alone_lists_its_blocks() {
    let spare = "kind = 'Deployment', replicas = 2, budget = { min_available = 1 }";
    let args = ResolveArgs { namespace: Some("shop".to_owned()), ..ResolveArgs::default() };
    for (fields, expected) in [(SINGLE, Exit::Findings), (spare, Exit::Done)] {
        let (exit, text) = Box::pin(resolve(&tenant(fields, false), args.clone())).await;
        assert_eq!(
            (exit, text.contains("kubectl -n shop scale")),
            (Some(expected), expected == Exit::Findings)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn namespace_alone_shows_a_full_quota() {
    let fixture = tenant(SINGLE, false);
    let quota = json!({"metadata": {"name": "team", "namespace": "shop"}, "spec": {"hard": {"pods": "1"}}});
    fixture.env.sim.store().create(&RESOURCE_QUOTAS, quota).expect("a quota");
    tokio::time::sleep(Duration::from_secs(2)).await;

    let analysis = fixture.diagnose(APP).await;
    for remedy in [Remedy::Surge, Remedy::Restart] {
        assert!(!analysis.offer(remedy).expect("an offer").is_runnable(), "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn viewer_applies_the_remedies_of_its_namespace() {
    for (fields, remedy) in [
        (SINGLE, Remedy::Surge),
        (SINGLE, Remedy::Restart),
        (MEMBERS, Remedy::Relax),
        (MEMBERS, Remedy::DeleteHealthy),
    ] {
        let fixture = tenant(fields, true);
        let node = fixture.cordon_node_of("shop", "app");
        let (exit, text) = Box::pin(resolve(&fixture, for_app(Some(remedy)))).await;
        assert_eq!(exit, Some(Exit::Done), "{remedy}: {text}");
        assert!(!fixture.app_nodes().contains(&node), "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn deleting_the_pods_of_a_node_needs_the_rights_in_each_namespace() {
    let fields =
        format!("{SINGLE} }}, {{ namespace = 'other', name = 'web', kind = 'Deployment', replicas = 8");
    let fixture = tenant(&fields, true);
    fixture.cordon_node_of("shop", "app");
    assert!(fixture.diagnose(APP).await.offer(Remedy::DisableEviction).expect("an offer").is_forbidden);
}
