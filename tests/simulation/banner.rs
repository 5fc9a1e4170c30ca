//! The invariant "The banner follows the harm": while maintenance has left an application without a Ready pod, no
//! older problem of an application is ranked above it.
//!
//! The console's banner is compared with the simulator's own pods.

use crate::harness::console::type_text;
use crate::harness::dice::Dice;
use crate::harness::play::in_virtual_time;
use futures::FutureExt as _;
use pitstop::backend::clock::now;
use pitstop::backend::notifier::Notifier;
use pitstop::console::model::Setup;
use pitstop::console::status::alarm::top_problem;
use pitstop::console::status::problem_list;
use pitstop::console::{Model, Msg};
use pitstop::sim::Action;
use pitstop::sim::store::resources::PODS;
use pitstop::tui::ConsoleOptions;
use pitstop::tui::app::run_event_loop;
use pitstop::tui::control::{FrameBoundary, TerminalControl};
use pitstop_testkit::env::TestEnv;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use serde_json::Value;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

const SIZE: (u16, u16) = (80, 24);
/// For how many seconds the screen may lag behind the cluster.
const LAG: u32 = 5;
/// After so many seconds, the banner must name an application whose pods crash.
const ALARM_AFTER: u32 = 45;
const OBSERVED_SECONDS: u32 = 120;

/// The fields of an application that was broken before.
const OLD_PROBLEMS: [&str; 4] = [
    "replicas = 2, crash = true, node_selector = { 'kubernetes.io/hostname' = 'worker-3' }",
    "replicas = 1, crash = true, node_selector = { 'kubernetes.io/hostname' = 'worker-3' }",
    "replicas = 2, crash = true",
    "replicas = 3, cpu = '500'",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maintenance {
    /// A drain in the console.
    Run,
    /// Another tool updates the nodes.
    Update,
}

/// Holds the text of the problem in the banner.
#[derive(Clone, Default)]
struct Banner(Arc<parking_lot::Mutex<String>>);

impl TerminalControl for Banner {
    fn observe(&mut self, msg: &Msg, model: &Model) {
        if matches!(msg, Msg::Tick(_)) {
            *self.0.lock() = top_problem(model).map(|problem| problem.text).unwrap_or_default();
        }
    }

    fn shows_frames(&self) -> bool {
        false
    }

    fn copy(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn write_escapes(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn mark_frame(&mut self, _: FrameBoundary) -> io::Result<()> {
        Ok(())
    }
}

/// Until the other workers open, every pod that can starts on worker-1.
fn scenario(dice: &mut Dice, maintenance: Maintenance, starts_at: u64) -> String {
    let old_namespace = dice.pick(&["attic", "team"]);
    let (old, kind) = (dice.pick(&OLD_PROBLEMS), dice.pick(&["Deployment", "StatefulSet"]));
    let ready = dice.pick(&[5, 20]);
    let mut text = format!(
        "size = {{ control_planes = 1, workers = 3 }}\n\
         node = [{{ name = 'worker-2', cordoned = true }}, {{ name = 'worker-3', cordoned = true }}]\n\
         event = [{{ at = '1s', action = {{ do = 'uncordon', node = 'worker-2' }} }},\n\
                  {{ at = '1s', action = {{ do = 'uncordon', node = 'worker-3' }} }}]\n\
         workload = [{{ kind = 'Deployment', namespace = '{old_namespace}', name = 'forgotten', {old} }},\n\
                     {{ kind = '{kind}', namespace = 'shop', name = 'victim', port = 80, ready = '{ready}s' }}]\n"
    );
    if maintenance == Maintenance::Update {
        let tool = dice.pick(&["hand", "kops", "cluster-api"]);
        text += &format!(
            "actor = [{{ kind = '{tool}', at = '{starts_at}s', version = 'v1.34.3', launch = '10s', interval = '{}s', \
             nodes = ['worker-1', 'worker-2'] }}]\n",
            dice.pick(&[5, 60])
        );
    }
    text
}

fn victims(env: &TestEnv) -> Vec<Arc<Value>> {
    env.sim.store().list(&PODS, Some("shop"))
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Lets every replacement of the victim crash, and compares the banner with its state each second.
async fn observe(banner: &Banner, env: &TestEnv) -> Option<String> {
    let original = victims(env)[0]["metadata"]["uid"].clone();
    let mut crashed = Vec::new();
    let (mut down_for, mut crashing_for) = (0, 0);
    for _ in 0..600 {
        sleep(Duration::from_secs(1)).await;
        let pods = victims(env);
        for pod in pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()) {
            let uid = &pod["metadata"]["uid"];
            if *uid != original && !crashed.contains(uid) {
                let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
                env.sim.act(Action::Crash { namespace: "shop".into(), name }).await;
                crashed.push(uid.clone());
                crashing_for = 0;
            }
        }

        down_for = if pods.iter().any(|pod| is_ready(pod)) { 0 } else { down_for + 1 };
        let is_crashing = pods.iter().any(|pod| {
            crashed.contains(&pod["metadata"]["uid"]) && pod["metadata"]["deletionTimestamp"].is_null()
        });
        crashing_for = if is_crashing && down_for > 0 { crashing_for + 1 } else { 0 };

        let top = banner.0.lock().clone();
        if down_for > LAG && top.contains("forgotten") {
            return Some(format!("banner/older: after {down_for}s: {top}"));
        }
        if crashing_for > ALARM_AFTER && !top.contains("victim") {
            return Some(format!("banner/silent: after {crashing_for}s: {top}"));
        }
        if down_for >= OBSERVED_SECONDS {
            return None;
        }
    }
    Some("banner/coverage: the application stayed up".to_owned())
}

/// Plays the case of a seed, and describes its violation.
pub fn play(seed: u64, maintenance: Maintenance) -> Option<String> {
    let mut dice = Dice::new(seed);
    let starts_at = 60 + dice.up_to(120);
    let scenario = scenario(&mut dice, maintenance, starts_at);
    let opens_at = dice.pick(&[10, starts_at - 10]);

    let violation = in_virtual_time(seed, || async {
        let env = TestEnv::new(&scenario);
        let backends = env.backends.clone();
        let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        sleep(Duration::from_secs(opens_at)).await;

        let setup = Setup { confirms_actions: true, ..Setup::default() };
        let model = Model::new(setup.clone(), SIZE, now());
        let options = ConsoleOptions {
            setup,
            connect,
            unfinished: Vec::new(),
            notifier: Notifier::default(),
            kubeconfig: None,
            config: None,
            demo: None,
            state_dir: env.dir.path().to_owned(),
        };
        let mut terminal = Terminal::new(TestBackend::new(SIZE.0, SIZE.1)).expect("a terminal");
        let (keys, input) = mpsc::channel(64);
        let banner = Banner::default();
        let console =
            run_event_loop(&mut terminal, model, ReceiverStream::new(input), options, banner.clone());

        let user = async {
            // The console ends when this is dropped.
            let keys = keys;
            sleep(Duration::from_secs(starts_at - opens_at - 5)).await;
            if maintenance == Maintenance::Run {
                type_text(&keys, ":drain worker-1\n");
                sleep(Duration::from_secs(5)).await;
                type_text(&keys, "y");
            }
            observe(&banner, &env).await
        };
        let (model, violation) = tokio::join!(Box::pin(console), user);
        let model = model.expect("a console");

        let listed: Vec<String> = problem_list::all(&model).into_iter().map(|it| it.problem.text).collect();
        let position = |name: &str| listed.iter().position(|text| text.contains(name));
        let is_first = position("victim").is_some_and(|at| position("forgotten").is_none_or(|old| at < old));
        violation.or_else(|| (!is_first).then(|| format!("banner/list: {listed:#?}")))
    });
    violation.expect("no panic").map(|violation| format!("seed {seed} ({maintenance:?}): {violation}"))
}
