//! No edit is made whose undo an admission policy would deny.

use super::fixture::{APP, Fixture, assert_done};
use crate::interrupted::repeated::{with_yes, yes};
use crate::printed::printed;
use pitstop::commands::resolve::{self, ResolveArgs};
use pitstop::domain::{DrainOptions, Exit, Kind, Policy, Remedy, Request, RunState};
use pitstop::sim::store::resources::{DEPLOYMENTS, VALIDATING_WEBHOOKS};
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

const SINGLE: &str = "kind = 'Deployment', port = 80, budget = { min_available = 1 }";
const MEMBERS: &str = "kind = 'StatefulSet', replicas = 3, budget = { max_unavailable = 0 }";

/// Starts a cluster in which a webhook responds with `code` to each patch of the `resources`.
fn denying(fields: &str, resources: &[&str], code: u16) -> Fixture {
    let webhook = |resource: &&str| {
        format!(
            "[[webhook]]\nname = 'rules.example'\nmessage = 'against the rules'\ncode = {code}\n\
             matching = {{ verbs = ['patch'], resource = '{resource}' }}\n"
        )
    };
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 4 }}\nworkload = [{{ namespace = 'shop', name = 'app', {fields} }}]\n{}",
        resources.iter().map(webhook).collect::<String>()
    );
    Fixture { env: TestEnv::new(&scenario) }
}

async fn recommended(fixture: &Fixture) -> Remedy {
    fixture.cordon_node_of("shop", "app");
    fixture.diagnose(APP).await.recommendation().expect("a recommendation").remedy
}

#[tokio::test(start_paused = true)]
async fn denied_remedy_gives_way_to_the_next_best() {
    for (fields, resource, denied, next) in [
        (SINGLE, "deployments/scale", Remedy::Surge, Remedy::Restart),
        (MEMBERS, "poddisruptionbudgets", Remedy::Relax, Remedy::DeleteHealthy),
    ] {
        let fixture = denying(fields, &[resource], 403);
        assert_eq!(recommended(&fixture).await, next);
        let analysis = fixture.diagnose(APP).await;
        let unmet = analysis.offer(denied).and_then(|offer| offer.first_unmet()).expect("a denial");
        assert!(unmet.why.contains("against the rules"), "{unmet:?}");
        assert_done(&fixture.run_remedy(APP, next).await);

        for code in [409, 429, 500] {
            let fixture = denying(fields, &[resource], code);
            fixture.cordon_node_of("shop", "app");
            let analysis = fixture.diagnose(APP).await;
            assert!(analysis.offer(denied).is_some_and(|offer| offer.is_runnable()), "{code}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn webhook_that_covers_the_pdb_makes_an_edit_second_best() {
    let other_team = json!({"matchLabels": {"team": "other"}});
    for (resource, selector, expected) in [
        ("poddisruptionbudgets", json!({}), Remedy::DeleteHealthy),
        ("*", json!({}), Remedy::DeleteHealthy),
        ("poddisruptionbudgets/status", json!({}), Remedy::Relax),
        ("poddisruptionbudgets", other_team, Remedy::Relax),
    ] {
        let fixture = Fixture::with_app(MEMBERS);
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": [resource]});
        let webhook = json!({"name": "rules.example", "rules": [rule], "namespaceSelector": selector});
        let configuration = json!({"metadata": {"name": "rules"}, "webhooks": [webhook]});
        fixture.env.sim.store().create(&VALIDATING_WEBHOOKS, configuration).expect("a webhook");
        assert_eq!(recommended(&fixture).await, expected, "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn surge_uses_its_other_method_or_stops() {
    for (resources, exit) in
        [(&["deployments/scale"][..], Exit::Done), (&["deployments/scale", "deployments"], Exit::Findings)]
    {
        let fixture = denying("kind = 'Deployment', port = 80", resources, 403);
        let before = fixture.app_nodes();
        let drain = DrainOptions { surge: true, ..DrainOptions::default() };
        let request = Request { drain, ..Request::new(Kind::Drain, vec![before[0].as_str().into()]) };

        assert_eq!(with_yes(&fixture.env.backends, request).await, exit);
        assert_eq!(fixture.app_nodes() == before, exit == Exit::Findings);
        let is_cordoned = fixture.env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true);
        assert_eq!((is_cordoned, fixture.replicas(APP)), (exit == Exit::Done, json!(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn remedy_that_has_just_failed_is_not_recommended_again() {
    let fixture = Fixture::with_app(&format!("{SINGLE}, ready = '1m'"));
    fixture.cordon_node_of("shop", "app");
    let revert = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        let store = fixture.env.sim.store();
        store.modify(&DEPLOYMENTS, "shop", "app", |it| it["spec"]["replicas"] = json!(1)).expect("the owner");
    };
    let (view, ()) = tokio::join!(fixture.run_remedy(APP, Remedy::Surge), revert);
    assert_eq!(view.state, RunState::Failed);

    let args = ResolveArgs { budgets: vec![APP.to_owned()], ..ResolveArgs::default() };
    for (minutes, expected) in [(1, "--remedy restart"), (60, "--remedy surge")] {
        tokio::time::sleep(Duration::from_mins(minutes)).await;
        let (_, lines) =
            Box::pin(printed(resolve::run(fixture.env.backends.clone(), &Policy::default(), &args, &yes())))
                .await;
        assert!(lines.concat().contains(expected), "{lines:#?}");
    }
}
