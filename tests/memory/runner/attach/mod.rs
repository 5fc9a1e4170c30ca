//! Tests for following and controlling a detached run from another machine.

mod console;

use super::job::TestJob;
use super::{CLUSTER, ROLL_WORKERS, WORKERS, assert_cluster_is_free, reboots, stored_runs};
use crate::handover::network::Network;
use pitstop::backend::clock::now;
use pitstop::backend::notifier::Notifier;
use pitstop::commands::run::RunOptions;
use pitstop::commands::runs::pause;
use pitstop::domain::run::guard::grant_control;
use pitstop::domain::run::remote::{Contact, RunPosition};
use pitstop::domain::run::roll::Brake;
use pitstop::domain::{
    Confirmation, Exit, Failure, Kind, OpId, Policy, Request, RunChange, RunCommand, RunEvent, RunId,
    RunState, RunView, StepKind,
};
use pitstop::engine::report::RunReport;
use pitstop::engine::{Backends, Reservations, attach};
use pitstop::output::Format;
use pitstop::output::status::Painter;
use pitstop::sim::api::faults::{Connection, Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{CONFIG_MAPS, JOBS, POD_DISRUPTION_BUDGETS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout};

const ID: &str = "roll-worker-1-1";
const BOB: &str = "bob@laptop";

/// A cluster in which a PDB blocks the drain of every worker.
const BLOCKED: &str = r#"
[size]
workers = 2

[[workload]]
kind = "Deployment"
namespace = "shop"
name = "till"
replicas = 2
budget = { min_available = 2 }
"#;

/// Returns the backends of a machine that has no local state.
fn laptop(env: &TestEnv) -> Backends {
    let mut backends = Backends { reserved: Reservations::default(), ..env.backends.clone() };
    backends.settings.holder = BOB.to_owned();
    backends.settings.state_dir = env.dir.path().join("bob");
    backends
}

fn resume() -> RunCommand {
    RunCommand::Resume { accept: [].into() }
}

fn set_min_available(env: &TestEnv, count: u32) {
    let change = |budget: &mut Value| budget["spec"]["minAvailable"] = json!(count);
    env.sim.store().modify(&POD_DISRUPTION_BUDGETS, "shop", "till", change).expect("the PDB");
}

fn status_object(env: &TestEnv) -> Value {
    Value::clone(&env.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop-status").expect("the status"))
}

fn is_working_on_a_node(view: &RunView) -> bool {
    let mut children =
        view.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|node| node.child.as_deref());
    children.any(|child| child.has_completed(StepKind::Cordon))
}

/// Returns the author and description of each decision in the run's report.
async fn decisions(env: &TestEnv) -> Vec<(String, String)> {
    let report = RunReport::new(&stored_runs(env).await[0]);
    report.decisions.into_iter().map(|decision| (decision.by, decision.description)).collect()
}

struct Client {
    backends: Backends,
    events: Receiver<RunEvent>,
    view: Option<RunView>,
}

impl Client {
    async fn attach(backends: Backends, id: &str) -> Self {
        // Wait for the runner to take the lock.
        while attach::find_run(&backends, Some(id)).await.is_err() {
            sleep(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_secs(3)).await;
        Self { events: attach::connect(backends.clone(), RunId::from(id), OpId(7)), backends, view: None }
    }

    async fn until(&mut self, is_reached: impl Fn(&RunView) -> bool) -> RunView {
        while !self.view.as_ref().is_some_and(&is_reached) {
            let event = timeout(Duration::from_mins(6), self.events.recv()).await.ok().flatten();
            let event = event.unwrap_or_else(|| {
                panic!(
                    "not reached: {:?}",
                    self.view.as_ref().map(|view| (view.state, &view.held, &view.contact))
                )
            });
            assert!(event.at <= now());
            match &mut self.view {
                Some(view) => view.apply(&event),
                None => self.view = RunView::from_first_event(&event),
            }
        }
        self.view.clone().unwrap()
    }

    async fn until_state(&mut self, state: RunState) -> RunView {
        self.until(|view| view.state == state).await
    }

    async fn send(&self, command: RunCommand) -> Result<(), Failure> {
        self.send_for(self.view.as_ref().unwrap().position(), command).await
    }

    async fn send_for(&self, position: RunPosition, command: RunCommand) -> Result<(), Failure> {
        let permit = grant_control(&Policy::default(), &command, Confirmation::Key).unwrap();
        attach::send(&self.backends, &self.view.as_ref().unwrap().id, position, command, &permit).await
    }
}

/// Pauses the detached roll `id` during its first node.
pub(super) async fn pause(env: &TestEnv, id: &str) {
    let mut client = Client::attach(laptop(env), id).await;
    client.until(is_working_on_a_node).await;
    client.send(RunCommand::Pause).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn pause_finishes_the_node_and_survives_a_change_of_runner() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::detached(&env, ID, ROLL_WORKERS);
    let first = job.pod_on("cp-1").await;
    let second = job.pod_on("cp-2").await;
    let pods = async {
        assert_eq!(first.run(|_| {}).await.exit, Exit::HandedOver);
        sleep(Duration::from_secs(20)).await;
        second.run(|_| {}).await
    };

    let user = async {
        let mut client = Client::attach(laptop(&env), ID).await;
        client.until(is_working_on_a_node).await;
        client.send(RunCommand::Pause).await.unwrap();
        first.runner.terminate.cancel();
        client.until(|view| view.contact == Some(Contact::HandingOver)).await;

        let view = client.until_state(RunState::Paused).await;
        assert_eq!((view.paused_by.as_deref(), view.contact), (Some(BOB), Some(Contact::Live)));

        sleep(Duration::from_mins(2)).await;
        assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
        assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
        assert!(attach::reach(&client.backends, "roll-", drop).await.is_some());

        client.send(resume()).await.unwrap();
        client.until(|view| view.ended.is_some()).await
    };

    let (ending, view) = tokio::join!(Box::pin(pods), Box::pin(user));
    assert_eq!((ending.exit, view.state), (Exit::Done, RunState::Done), "{}", ending.summary);
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);

    let by_bob: Vec<String> =
        decisions(&env).await.into_iter().filter(|(by, _)| by == BOB).map(|(_, what)| what).collect();
    assert_eq!(by_bob, ["paused the roll after the current node", "resumed"]);
    // A finished run shows its result.
    assert_eq!(Client::attach(laptop(&env), ID).await.until(|_| true).await.state, RunState::Done);
    assert!(attach::reach(&laptop(&env), ID, drop).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn retry_counts_only_for_its_attempt() {
    let env = TestEnv::new(CLUSTER);
    let id = "reboot-worker-1-1";
    let pod = TestJob::detached(&env, id, "reboot worker-1").pod_on("cp-1").await;
    let patches = RequestFilter {
        verbs: vec!["patch".into()],
        resource: Some("nodes".into()),
        ..RequestFilter::default()
    };
    env.sim.faults().add(Rule::always(patches, Effect::Fail(422)));

    let user = async {
        let mut client = Client::attach(laptop(&env), id).await;
        let first = client.until_state(RunState::Failed).await.position();
        client.send(RunCommand::Retry).await.unwrap();
        client.until(|view| view.state == RunState::Failed && view.position().attempt == 2).await;
        env.sim.faults().clear();
        let refusal = client.send_for(first, RunCommand::Retry).await.unwrap_err();
        assert!(refusal.message.contains("has advanced"), "{refusal}");
        let refusal = client.send(RunCommand::Skip).await.unwrap_err();
        assert!(refusal.message.contains("cannot be skipped"), "{refusal}");
        assert!(client.send(RunCommand::HandOver).await.is_err());
        client.send(RunCommand::Retry).await.unwrap();
    };

    let (ending, ()) = tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(user));
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert_eq!(decisions(&env).await, vec![(BOB.to_owned(), "retried".to_owned()); 2]);
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn resume_checks_again_and_passes_only_what_is_fixed_or_accepted() {
    for is_fixed in [true, false] {
        let env = TestEnv::new(BLOCKED);
        let mut pod = TestJob::detached(&env, ID, "roll worker-1").pod_on("cp-1").await;
        // This is also how long a node stays postponed.
        pod.runner.backends.settings.timing.ready_timeout = Duration::from_secs(30);

        let user = async {
            let mut client = Client::attach(laptop(&env), ID).await;
            let forecasts = |view: &RunView| {
                let steps = &view.decision_target().0.steps;
                steps.iter().find(|step| step.step.kind == StepKind::Predict).unwrap().attempts
            };

            client.until_state(RunState::Waiting).await;
            client.send(resume()).await.unwrap();
            client.until(|view| view.state == RunState::Waiting && forecasts(view) == 2).await;
            assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));

            let accept =
                |name: &str| RunCommand::Resume { accept: [(name.to_owned(), "known".to_owned())].into() };
            assert!(client.send(accept("etcd-quorum")).await.is_err());

            if !is_fixed {
                client.send(accept("drain-blocked")).await.unwrap();
                client.until(is_working_on_a_node).await;
            }
            set_min_available(&env, 1);
            if is_fixed {
                client.send(resume()).await.unwrap();
            }
        };

        let (ending, ()) = tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(user));
        assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
        let accepted = (BOB.to_owned(), "overrode check drain-blocked: known".to_owned());
        assert_eq!(decisions(&env).await.contains(&accepted), !is_fixed);
    }
}

#[tokio::test(start_paused = true)]
async fn abort_undoes_the_run_without_further_commands() {
    let env = TestEnv::new(&format!("{CLUSTER}stop = \"25s\"\n"));
    let pod = TestJob::detached(&env, ID, ROLL_WORKERS).pod_on("cp-1").await;
    let user = async {
        let mut client = Client::attach(laptop(&env), ID).await;
        client.until(is_working_on_a_node).await;
        client.send(RunCommand::Abort).await.unwrap();
        client.until(|view| view.ended.is_some()).await
    };
    let (ending, view) = tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(user));
    assert_eq!((ending.exit, view.state), (Exit::Done, RunState::Aborted), "{}", ending.summary);
    assert!(decisions(&env).await.contains(&(BOB.to_owned(), "aborted".to_owned())));
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn runner_refuses_commands_that_are_expired_foreign_claimed_or_malformed() {
    let env = TestEnv::new(CLUSTER);
    let pod = TestJob::detached(&env, ID, ROLL_WORKERS).pod_on("cp-1").await;
    let user = async {
        let position = Client::attach(laptop(&env), ID).await.until(|_| true).await.position();
        let abort = |run: &str, seconds: i64| {
            let expires = now().0 + seconds * 1000;
            json!({"run": run, "position": position, "by": BOB, "expires": pitstop::domain::Stamp(expires), "action": {"run": "abort"}})
                .to_string()
        };
        let entries = [
            ("command.a", abort(ID, -1)),
            ("command.b", abort("roll-other", 60)),
            ("command.c", abort(ID, 60)),
            ("reply.c", json!({"at": now(), "answer": {"claimed": "previous"}}).to_string()),
            ("command.d", "{".to_owned()),
        ];

        let add = |map: &mut Value| entries.iter().for_each(|(key, text)| map["data"][*key] = json!(text));
        env.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop-status", add).unwrap();
        sleep(Duration::from_secs(10)).await;

        let data = &status_object(&env)["data"];
        for (id, reason) in
            [("a", "expired"), ("b", "another run"), ("c", "was replaced"), ("d", "not support")]
        {
            assert!(data[format!("reply.{id}")].as_str().unwrap().contains(reason), "{data}");
            assert!(data[format!("command.{id}")].is_null(), "{data}");
        }
    };
    let (ending, ()) = tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(user));
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1], "{}", ending.summary);
}

#[tokio::test(start_paused = true)]
async fn no_command_is_sent_to_a_runner_that_was_removed_with_its_job() {
    let env = TestEnv::new(CLUSTER);
    TestJob::detached(&env, ID, ROLL_WORKERS).pod_on("cp-1").await.kill_at(super::is_reboot_accepted).await;
    env.sim.store().remove(&JOBS, "default", "detached");
    assert!(attach::reach(&laptop(&env), ID, drop).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn outage_and_silence_are_never_shown_as_live() {
    let env = TestEnv::new(CLUSTER);
    let pod = TestJob::detached(&env, ID, ROLL_WORKERS).pod_on("cp-1").await;
    let user = async {
        let mut client = Client::attach(laptop(&env), ID).await;
        client.until(|view| view.contact == Some(Contact::Live)).await;
        env.sim.faults().set_connection_for(Connection::Down, Duration::from_secs(45));
        client.until(|view| matches!(view.contact, Some(Contact::Unreachable { .. }))).await;

        let view = client.until(|view| !matches!(view.contact, Some(Contact::Unreachable { .. }))).await;
        assert_eq!(view.contact, Some(Contact::Live));
        pod.network.suspend();

        let started = now();
        client.until(|view| matches!(view.contact, Some(Contact::Silent { .. }))).await;
        assert!(now().since(started) < Duration::from_mins(1));
        assert!(attach::reach(&client.backends, ID, drop).await.is_none());

        let failure = client.send(RunCommand::Abort).await.unwrap_err();
        assert!(failure.message.contains("nothing was changed"), "{failure}");
        assert!(!status_object(&env)["data"].to_string().contains("command."));

        let fail =
            |job: &mut Value| job["status"]["conditions"] = json!([{"type": "Failed", "status": "True"}]);
        env.sim.store().modify(&JOBS, "default", "detached", fail).unwrap();
        assert_eq!(client.until(|view| view.ended.is_some()).await.state, RunState::Interrupted);
    };

    let runner = async {
        pod.run(|_| {}).await;
        std::future::pending::<()>().await;
    };
    tokio::select! { () = Box::pin(runner) => {}, () = Box::pin(user) => {} }
}

#[tokio::test(start_paused = true)]
async fn without_access_to_the_status_the_journal_copy_is_followed() {
    let env = TestEnv::new(CLUSTER);
    let pod = TestJob::detached(&env, ID, ROLL_WORKERS).pod_on("cp-1").await;
    let user = async {
        let mut network = Network::default();
        let mut backends = laptop(&env);
        network.forbidden_path = Some("pitstop-status");
        backends.cluster = network.cluster(&env.sim);
        let mut client = Client::attach(backends, ID).await;
        let view = client.until(is_working_on_a_node).await;
        assert!(matches!(view.contact, Some(Contact::JournalOnly { .. })), "{:?}", view.contact);
        client
            .until(|view| view.ended.is_some() || view.contact.as_ref().is_some_and(Contact::is_stale))
            .await
    };
    let (_, view) = tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(user));
    assert_eq!(view.state, RunState::Done, "{:?}", view.contact);
}

#[tokio::test(start_paused = true)]
async fn status_of_a_large_roll_is_small_and_rarely_written() {
    let env = TestEnv::new("fleet");
    let pod = TestJob::detached(&env, ID, "roll --all").pod_on("worker-1").await;
    assert!(timeout(Duration::from_secs(40), Box::pin(pod.run(|_| {}))).await.is_err());
    let size = status_object(&env)["binaryData"]["view.v1.gz"].as_str().unwrap().len() * 3 / 4;
    let audit = env.sim.store().audit_log();
    let writes = audit.iter().filter(|entry| entry.path.ends_with("/pitstop-status")).count();
    assert!(size < 30_000 && writes <= 20, "{size} bytes, {writes} writes");
}

#[tokio::test(start_paused = true)]
async fn roll_in_another_terminal_can_be_paused_and_continued() {
    let env = TestEnv::new(CLUSTER);
    let request =
        Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, WORKERS.map(Into::into).into()) };
    let policy = Policy::default();
    let mut run = User::new(&env.backends).begin(&request).await.run;
    let id = run.id.to_string();
    let bob = laptop(&env);

    let options = RunOptions {
        is_confirmed: true,
        context: None,
        is_dry_run: false,
        is_strict: false,
        selects_nodes: false,
        arguments: Vec::new(),
        format: Format::Json,
        is_verbose: false,
        painter: Painter::detect(true, false),
        notifier: Notifier::default(),
    };

    let mut has_asked = false;
    let mut has_paused = false;
    while let Some(event) = run.events.recv().await {
        match event.change {
            RunChange::NodeRunStarted { .. } if !std::mem::replace(&mut has_asked, true) => {
                assert_eq!(pause::pause(&bob, &policy, &id, &options).await, Ok(Some(Exit::Done)));
            }
            RunChange::Paced { brake: Some(Brake::Paused), text, .. } => {
                sleep(Duration::from_mins(2)).await;
                assert!(text.contains(BOB) && reboots(&env, WORKERS) == [1, 0, 0], "{text}");
                assert_eq!(pause::unpause(&bob, &policy, &id, &options).await, Ok(Some(Exit::Done)));
                has_paused = true;
            }
            _ => {}
        }
    }
    assert!(has_paused && reboots(&env, WORKERS) == [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn skipped_pod_counts_only_for_its_attempt_and_the_report_names_everyone() {
    let env = TestEnv::new(BLOCKED);
    let id = "reboot-worker-1-1";
    let args = "reboot worker-1 --accept drain-blocked=test";
    let runner = TestJob::detached(&env, id, args).pod_on("cp-1").await;
    let user = async {
        let is_draining =
            |view: &RunView| view.current().is_some_and(|step| view.steps[step].has_remaining_pods());
        let position = Client::attach(laptop(&env), id).await.until(is_draining).await.position();
        let pods = env.backends.cluster.list_pods_in_namespace("shop").await.unwrap();
        let pod = &pods.iter().find(|pod| pod.node == Some("worker-1".into())).unwrap().key;
        let other = &pods.iter().find(|pod| pod.node == Some("worker-2".into())).unwrap().key;
        let cases = [
            ("a", 9, pod, "has advanced"),
            ("b", position.attempt, other, "refused"),
            ("c", position.attempt, pod, "accepted"),
        ];
        for (name, attempt, pod, reply) in cases {
            let position = RunPosition { attempt, ..position.clone() };
            let expires = now().plus(Duration::from_mins(1));
            let command = json!({"run": id, "position": position, "by": BOB, "expires": expires, "action": {"skip_pod": pod}});
            let add = |map: &mut Value| map["data"][format!("command.{name}")] = json!(command.to_string());
            env.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop-status", add).unwrap();
            let answer = || status_object(&env)["data"][format!("reply.{name}")].to_string();
            let answered = async {
                while !answer().contains(reply) {
                    sleep(Duration::from_secs(1)).await;
                }
            };
            assert!(timeout(Duration::from_mins(2), answered).await.is_ok(), "{}", answer());
        }
        (BOB.to_owned(), format!("skipped pod {pod}"))
    };

    let (_, decision) = tokio::join!(Box::pin(runner.run(|_| {})), Box::pin(user));
    assert!(decisions(&env).await.contains(&decision));
    let report = RunReport::new(&stored_runs(&env).await[0]);
    assert_eq!(report.sessions[0].requested_by.as_deref(), Some("ann@desk"));
}
