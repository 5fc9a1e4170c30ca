//! Tests what `watch --resolve` does and leaves. `tests/simulation/updates/guest.rs` adds kills and removed nodes.

use super::{Terminal, Watched, after};
use pitstop::commands::watch::{Detail, Resolving, watch};
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::domain::{Confirmation, Exit, FailureKind, Kind, Policy, Request};
use pitstop::engine::Backends;
use pitstop::output::embedding::embed;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, PODS};
use pitstop_testkit::User;
use pitstop_testkit::console::{block_on_paused, with_console_sized};
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

const YES: Confirmation = Confirmation::Flag { context: None };
const KURED: &str = "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'kube-system'\nname = 'kured'\n\
                     [[actor]]\nkind = 'kured'\nat = '20s'\ninterval = '5s'\nnodes = ['worker-1', 'worker-2']\n";
const BY_HAND: &str =
    "[[actor]]\nkind = 'hand'\nat = '20s'\npause = '2s'\ninterval = '5s'\nnodes = ['worker-1', 'worker-2']\n";

/// Returns a cluster in which `shop/cart` has one replica under a strict PDB, on the first of two workers.
fn scenario(fields: &str, rest: &str) -> String {
    let ready = if fields.contains("ready") { "" } else { "ready = '10s'" };
    format!(
        "size = {{ control_planes = 1, workers = 2 }}\n[[node]]\nname = 'worker-2'\ncordoned = true\n\
         [[event]]\nat = '1ms'\naction = {{ do = 'uncordon', node = 'worker-2' }}\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'cart'\nport = 80\n{ready}\n\
         budget = {{ min_available = 1 }}\n{fields}\n{rest}"
    )
}

fn policy() -> Policy {
    Policy { context: "sim".into(), ..Policy::default() }
}

async fn resolve(
    backends: &Backends,
    terminal: &Arc<Terminal>,
    given: Confirmation,
    minutes: u64,
) -> Watched {
    let command = Box::pin(async {
        after(5).await;
        let resolving = Resolving::confirm(backends, policy(), None, Some(given), Detail::Json).await?;
        Box::pin(watch(backends, WatchArgs::default(), None, None, Detail::Json, Some(resolving))).await
    });
    let exit = tokio::time::timeout(Duration::from_mins(minutes), embed(terminal.clone(), command)).await;
    let mut lines = terminal.lines.lock().clone();
    lines.retain(|line| line.starts_with('{'));
    Watched { exit: exit.ok().map(|exit| exit.expect("a result")), lines }
}

fn cart(env: &TestEnv) -> Arc<Value> {
    env.sim.store().get(&DEPLOYMENTS, "shop", "cart").expect("the Deployment")
}

fn opt_out(env: &TestEnv, is_excluded: bool) {
    let annotate = |it: &mut Value| {
        it["metadata"]["annotations"]["pitstop.dev/no-surge"] = is_excluded.to_string().into();
    };
    env.sim.store().modify(&DEPLOYMENTS, "shop", "cart", annotate).unwrap();
}

/// Any remedy would have moved the pod.
fn is_untouched(env: &TestEnv) -> bool {
    let mut pods = env.sim.store().list(&PODS, Some("shop"));
    pods.retain(|pod| pod["metadata"]["labels"]["app"] == "cart");
    matches!(&pods[..], [only] if only["spec"]["nodeName"] == "worker-1")
}

async fn until_raised(env: &TestEnv) {
    while cart(env)["spec"]["replicas"] != 2 {
        after(1).await;
    }
}

fn cordon(env: &TestEnv) {
    env.sim.store().modify(&NODES, "", "worker-1", |it| it["spec"]["unschedulable"] = true.into()).unwrap();
}

impl Watched {
    fn has_verdict(&self, verdict: &str) -> bool {
        self.events("status").iter().any(|status| status["verdict"] == verdict)
    }
}

#[test]
fn update_passes_both_nodes_without_an_outage_and_with_the_count_restored() {
    for (fields, tool) in [("", KURED), ("", BY_HAND), ("autoscale = { min = 1, max = 1 }", KURED)] {
        block_on_paused(async {
            let env = TestEnv::new(&scenario(fields, tool));
            let watched = resolve(&env.backends, &Arc::default(), YES, 30).await;

            assert_eq!(watched.exit, Some(Exit::Done), "{fields} {tool}: {:#?}", watched.lines);
            assert_eq!(watched.events("remedy_completed").len(), 2, "{:#?}", watched.lines);
            assert!(watched.events("app_down").iter().all(|it| it["application"]["app"]["name"] != "cart"));
            assert!(!watched.has_verdict("stuck"), "{:#?}", watched.lines);
            assert_eq!(watched.result_event()["remedies"][1]["state"], "completed");
            assert_eq!(cart(&env)["spec"]["replicas"], 1);
        });
    }
}

#[test]
fn excluded_workload_is_left_to_the_user() {
    for fields in
        ["", "claim = true", "empty_dirs = { data = '/data' }", "max_surge = 0\nmax_unavailable = 1"]
    {
        block_on_paused(async {
            let env = TestEnv::new(&scenario(fields, KURED));
            opt_out(&env, fields.is_empty());
            let watched = resolve(&env.backends, &Arc::default(), YES, 3).await;
            assert_eq!(watched.events("covered")[0]["left"].as_array().unwrap().len(), 1, "{fields}");
            assert_eq!(watched.events("remedy_declined").len(), 1, "{fields}");
            assert!(is_untouched(&env) && watched.has_verdict("stuck"), "{fields}");
        });
    }
}

#[test]
fn cordon_is_no_drain_even_if_other_pods_are_deleted() {
    block_on_paused(async {
        let env = TestEnv::new(&scenario(
            "",
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'",
        ));
        let meanwhile = async {
            after(20).await;
            cordon(&env);
            after(20).await;
            for pod in
                env.sim.store().list(&PODS, None).iter().filter(|pod| pod["spec"]["nodeName"] == "worker-1")
            {
                let (namespace, name) =
                    (&pod["metadata"]["namespace"], pod["metadata"]["name"].as_str().unwrap());
                if !name.starts_with("cart") {
                    let options = pitstop::sim::store::DeleteOptions::default();
                    env.sim.store().delete(&PODS, namespace.as_str().unwrap(), name, &options).unwrap();
                }
            }
        };
        let terminal = Arc::default();
        tokio::join!(resolve(&env.backends, &terminal, YES, 4), meanwhile);
        assert!(is_untouched(&env));
    });
}

#[test]
fn refused_eviction_proves_no_drain_of_a_node_whose_pods_were_only_replaced() {
    block_on_paused(async {
        let others = "[[workload]]\nkind = 'Deployment'\nnamespace = 'web'\nname = 'front'\nreplicas = 6\n\
                      [[workload]]\nkind = 'Deployment'\nnamespace = 'web'\nname = 'stays'";
        let env = TestEnv::new(&scenario("", others));
        let meanwhile = async {
            after(20).await;
            cordon(&env);
            after(20).await;
            let (cluster, node) = (&env.backends.cluster, "worker-1".into());
            let permit = pitstop_testkit::permits::permit(Kind::Drain, &["worker-1"]);
            let pods = cluster.list_pods_on_node(&node).await.unwrap();
            for pod in pods.iter().filter(|pod| pod.key.name.starts_with("front")) {
                let options = pitstop::sim::store::DeleteOptions::default();
                env.sim.store().delete(&PODS, "web", &pod.key.name, &options).unwrap();
            }
            let held = pods.iter().find(|pod| pod.key.name.starts_with("cart")).unwrap();
            for _ in 0..30 {
                after(5).await;
                cluster.evict(&held.key, &node, None, &permit).await.unwrap_err();
            }
        };
        let terminal = Arc::default();
        tokio::join!(resolve(&env.backends, &terminal, YES, 4), meanwhile);
        assert!(is_untouched(&env));
    });
}

#[test]
fn drain_of_pitstop_is_not_helped() {
    block_on_paused(async {
        let env = TestEnv::new(&scenario("", ""));
        let drain = async {
            after(20).await;
            let request = Request::new(Kind::Drain, vec!["worker-1".into()]);
            let mut run = User::new(&env.backends).automatic(true).begin(&request).await;
            run.follow_for(Duration::from_mins(3)).await;
            assert_eq!(env.sim.store().get(&NODES, "", "worker-1").unwrap()["spec"]["unschedulable"], true);
            assert!(is_untouched(&env));
        };
        let (backends, terminal) = (env.restarted(), Arc::default());
        tokio::join!(resolve(&backends, &terminal, YES, 3), drain);
    });
}

#[test]
fn prompt_covers_only_what_it_has_listed() {
    for (given, is_helped) in [(Confirmation::Key, false), (YES, true)] {
        block_on_paused(async {
            let env = TestEnv::new(&scenario("", KURED));
            opt_out(&env, true);
            let allow = async {
                after(12).await;
                opt_out(&env, false);
            };
            let terminal = Arc::default();
            let (watched, ()) = tokio::join!(resolve(&env.backends, &terminal, given, 15), allow);
            assert_eq!(!watched.events("remedy_started").is_empty(), is_helped, "{:#?}", watched.lines);
        });
    }
}

#[test]
fn watch_that_begins_during_an_update_covers_the_nodes_that_follow() {
    block_on_paused(async {
        let env = TestEnv::new(&scenario("", ""));
        after(1).await;
        env.sim
            .store()
            .modify(&NODES, "", "worker-2", |it| it["spec"]["unschedulable"] = true.into())
            .unwrap();
        let covered = async || {
            let watched = resolve(&env.backends, &Arc::default(), YES, 1).await;
            watched.events("covered")[0]["covered"].as_array().unwrap().len()
        };
        assert_eq!(covered().await, 1);

        cordon(&env);
        assert_eq!(covered().await, 0, "no node takes a successor while both are cordoned");
    });
}

#[test]
fn closed_window_only_reports() {
    block_on_paused(async {
        let mut env = TestEnv::new(&scenario("", KURED));
        let in_hours = |hours| pitstop::backend::clock::now().plus(Duration::from_hours(hours));
        env.backends.settings.timing.windows = crate::safety::window::daily_window(in_hours(2), in_hours(3));

        let watched = resolve(&env.backends, &Arc::default(), YES, 3).await;
        assert!(is_untouched(&env) && watched.events("remedy_declined").len() == 1, "{:#?}", watched.lines);
    });
}

#[test]
fn failed_remedy_is_undone_and_not_repeated() {
    block_on_paused(async {
        let env = TestEnv::new(&scenario("ready = '1h'", KURED));
        let watched = resolve(&env.backends, &Arc::default(), YES, 25).await;

        assert_eq!((watched.events("remedy_started").len(), watched.events("remedy_failed").len()), (1, 1));
        assert_eq!(cart(&env)["spec"]["replicas"], 1);
        assert_eq!(watched.events("status").last().unwrap()["verdict"], "stuck");
    });
}

#[test]
fn interrupt_undoes_the_remedy_and_exits_2_if_it_cannot() {
    for (is_denied, exit, replicas) in [(false, Exit::Interrupted, 1), (true, Exit::Findings, 2)] {
        block_on_paused(async {
            let mut env = TestEnv::new(&scenario("ready = '5m'", KURED));
            env.auditor.take_if(|_| is_denied);
            let terminal = Arc::<Terminal>::default();
            let interrupt = async {
                until_raised(&env).await;
                if is_denied {
                    let (resource, verbs) =
                        (Some("deployments*".into()), vec!["patch".into(), "update".into()]);
                    let matching = RequestFilter { resource, verbs, ..RequestFilter::default() };
                    env.sim.faults().add(Rule::always(matching, Effect::Fail(403)));
                }
                terminal.interrupts.notify_one();
            };

            let (watched, ()) = tokio::join!(resolve(&env.backends, &terminal, YES, 10), interrupt);
            assert_eq!(watched.exit, Some(exit), "{:#?}", watched.lines);
            assert_eq!(cart(&env)["spec"]["replicas"], replicas);
            assert_eq!(watched.events("leftover").len(), usize::from(is_denied));
        });
    }
}

#[test]
fn policy_and_role_can_refuse_the_flag() {
    block_on_paused(async {
        let env = TestEnv::new(&scenario("", ""));
        let viewer = TestEnv::with_user(&scenario("", ""), Some("viewer"));
        after(5).await;
        let protected = Policy { protected: vec!["sim".into()], ..policy() };
        let named = Confirmation::Flag { context: Some("sim".into()) };
        for (backends, policy, given, expected) in [
            (&env.backends, Policy { read_only: true, ..policy() }, YES, Some(FailureKind::Denied)),
            (&env.backends, protected.clone(), YES, Some(FailureKind::Denied)),
            (&env.backends, protected, named, None),
            (&viewer.backends, policy(), YES, Some(FailureKind::Forbidden)),
        ] {
            let confirm = Box::pin(Resolving::confirm(backends, policy, None, Some(given), Detail::Json));
            let result = embed(Arc::<Terminal>::default(), confirm).await;
            assert_eq!(result.err().map(|failure| failure.kind), expected);
        }
    });
}

#[test]
fn console_resolves_blocks_after_one_confirmation() {
    let model = with_console_sized((80, 24), &scenario("", KURED), async |console, env| {
        console.wait_for("worker-2").await;
        after(5).await;
        console.type_text("6F").await;
        console.wait_for_dialog("shop/cart").await;
        console.type_text("y").await;
        console.wait_for("resolving blocks").await;

        console.wait_for("complete").await;
        after(400).await;
        assert_eq!((env.reboots("worker-1"), env.reboots("worker-2")), (1, 1));
        assert_eq!(cart(env)["spec"]["replicas"], 1);
        console.hang_up();
    });
    assert!(model.watch.update.has_succeeded());
}
