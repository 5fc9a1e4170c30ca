//! The invariant "A guest leaves no trace": `watch --resolve` causes no outage, touches only the workloads that were
//! confirmed, and leaves no count raised, unless it was killed and the next watch names that.

use super::boots;
use crate::availability::Availability;
use crate::harness::dice::Dice;
use crate::harness::front_end::policy;
use crate::harness::play::in_virtual_time;
use crate::harness::world::copy_dir;
use pitstop::backend::clock::now;
use pitstop::commands::watch::{Detail, Resolving, watch};
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::domain::{Confirmation, Exit, RunEvent};
use pitstop::engine::Backends;
use pitstop::output::embedding::{Embedder, embed};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, PODS};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::link::Link;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// What happens once a count has been raised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    None,
    /// A second watch, on another machine, has run from the start.
    Twin,
    Kill,
    KillAndRemoveNode,
    RemoveNode,
    Uncordon,
    Interrupt,
    /// The machine sleeps for two minutes.
    Sleep,
}

impl Mishap {
    pub const ALL: [Self; 8] = [
        Self::None,
        Self::Twin,
        Self::Kill,
        Self::KillAndRemoveNode,
        Self::RemoveNode,
        Self::Uncordon,
        Self::Interrupt,
        Self::Sleep,
    ];
}

/// The workloads with a strict PDB that may get a successor, and the one that must not.
const COVERED: [&str; 3] = ["cart", "auth", "pair"];
const EXCLUDED: &str = "private";

#[derive(Default)]
struct Terminal {
    events: parking_lot::Mutex<Vec<Value>>,
    interrupts: Notify,
}

impl Embedder for Terminal {
    fn print(&self, line: &str) {
        self.events.lock().extend(serde_json::from_str::<Value>(line));
    }

    fn observe(&self, _: &RunEvent) {}

    fn interrupts(&self) -> &Notify {
        &self.interrupts
    }
}

impl Terminal {
    fn texts(&self, prefix: &str) -> Vec<String> {
        let events = self.events.lock();
        let wanted =
            events.iter().filter(|it| it["event"].as_str().is_some_and(|name| name.starts_with(prefix)));
        wanted.map(|it| it["text"].to_string()).collect()
    }
}

fn original_count(name: &str) -> u64 {
    if name == "pair" { 2 } else { 1 }
}

fn scenario(dice: &mut Dice) -> String {
    let mut text = "size = { control_planes = 1, workers = 4 }\n".to_owned();
    for (number, pool) in [(1, "main"), (2, "main"), (3, "main"), (4, "side")] {
        text += &format!(
            "[[node]]\nname = 'worker-{number}'\nlabels = {{ agentpool = '{pool}', 'cloud.google.com/gke-nodepool' = '{pool}' }}\n"
        );
    }

    // The node of the excluded workload is rolled last, if at all.
    for name in COVERED.into_iter().chain([EXCLUDED]) {
        let count = original_count(name);
        let pool = if name == EXCLUDED { "side" } else { "main" };
        text += &format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\nreplicas = {count}\nport = 80\n\
             ready = '{}s'\nstop = '{}s'\nbudget = {{ min_available = {count} }}\n\
             node_selector = {{ agentpool = '{pool}' }}\n",
            dice.pick(&[3, 10, 25]),
            dice.pick(&[1, 5]),
        );
    }

    text += "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'kube-system'\nname = 'kured'\n";
    let tool = dice.pick(&["kops", "cluster-api", "hand", "kured"]);
    let last = if dice.chance(30) { ", 'worker-4'" } else { "" };
    text + &format!(
        "[[actor]]\nkind = '{tool}'\nat = '20s'\nnodes = ['worker-1', 'worker-2', 'worker-3'{last}]\nversion = 'v1.34.3'\n\
         interval = '{}s'\npause = '3s'\nlaunch = '10s'\n",
        dice.pick(&[1, 15]),
    )
}

fn count(env: &TestEnv, name: &str) -> u64 {
    let deployment = env.sim.store().get(&DEPLOYMENTS, "shop", name).expect("a Deployment");
    deployment["spec"]["replicas"].as_u64().expect("a count")
}

fn raised(env: &TestEnv) -> impl Iterator<Item = &'static str> {
    COVERED.into_iter().chain([EXCLUDED]).filter(|name| count(env, name) != original_count(name))
}

async fn resolve(backends: &Backends, terminal: &Arc<Terminal>) -> Exit {
    let command = Box::pin(async {
        let resolving =
            Resolving::confirm(backends, policy(), None, Some(Confirmation::Key), Detail::Json).await?;
        Box::pin(watch(backends, WatchArgs::default(), None, None, Detail::Json, Some(resolving))).await
    });
    embed(terminal.clone(), command).await.expect("a result")
}

struct Case {
    env: TestEnv,
    link: Link,
    terminal: Arc<Terminal>,
    mishap: Mishap,
    /// The applications that have lost a pod with its node, which no remedy can prevent.
    struck: RefCell<BTreeSet<String>>,
    violations: RefCell<BTreeSet<String>>,
}

impl Case {
    /// Causes the mishap, and returns only if that has killed the watch.
    async fn strike(&self, delay: Duration) {
        let env = &self.env;
        while raised(env).next().is_none() {
            sleep(Duration::from_millis(100)).await;
        }
        let nodes = env.nodes();
        let drained = nodes.iter().find(|node| node["spec"]["unschedulable"] == true);
        let node = drained.and_then(|node| node["metadata"]["name"].as_str()).expect("a cordoned node");
        sleep(delay).await;

        if matches!(self.mishap, Mishap::Kill | Mishap::KillAndRemoveNode | Mishap::Sleep) {
            self.link.suspend();
        }
        let store = env.sim.store();
        match self.mishap {
            Mishap::RemoveNode | Mishap::KillAndRemoveNode => {
                let pods = store.list(&PODS, Some("shop"));
                let lost = pods.iter().filter(|pod| pod["spec"]["nodeName"] == node);
                let apps = lost.filter_map(|pod| pod["metadata"]["labels"]["app"].as_str());
                self.struck.borrow_mut().extend(apps.map(str::to_owned));
                env.sim.machine(node).expect("a machine").power_off();
                let _ = store.delete(&NODES, "", node, &DeleteOptions::default());
            }
            Mishap::Uncordon => {
                drop(store.modify(&NODES, "", node, |it| it["spec"]["unschedulable"] = Value::Null));
            }
            Mishap::Interrupt => self.terminal.interrupts.notify_one(),
            Mishap::Sleep => {
                sleep(Duration::from_mins(2)).await;
                self.link.wake();
            }
            Mishap::None | Mishap::Twin | Mishap::Kill => {}
        }
        if !matches!(self.mishap, Mishap::Kill | Mishap::KillAndRemoveNode) {
            std::future::pending::<()>().await;
        }
    }

    async fn follow_counts(&self) {
        loop {
            for name in raised(&self.env) {
                if name == EXCLUDED || count(&self.env, name) > original_count(name) + 1 {
                    self.violations
                        .borrow_mut()
                        .insert(format!("guest/count: {name} has {}", count(&self.env, name)));
                }
            }
            sleep(Duration::from_millis(250)).await;
        }
    }

    /// Returns what the next watch on the killed one's machine says has been left.
    async fn ask_next_watch(&self, killed: &Backends) -> Vec<String> {
        let mut backends = self.env.restarted();
        backends.settings.holder.clone_from(&killed.settings.holder);
        // The tasks of the killed watch still hold the original journals.
        backends.settings.state_dir = self.env.dir.path().join("next");
        copy_dir(&killed.settings.state_dir, &backends.settings.state_dir);

        let terminal = Arc::<Terminal>::default();
        let command = Box::pin(watch(&backends, WatchArgs::default(), None, None, Detail::Json, None));
        let _ = timeout(Duration::from_secs(20), embed(terminal.clone(), command)).await;
        terminal.texts("leftover")
    }
}

/// Plays the update of a seed, and describes each violation.
pub fn play(seed: u64) -> Vec<String> {
    let mut dice = Dice::new(seed);
    let mishap = Mishap::ALL[usize::try_from(seed % Mishap::ALL.len() as u64).expect("an index")];
    let scenario = scenario(&mut dice);
    let delay = Duration::from_millis(dice.up_to(6_000));
    let round_trips = [20, 150].map(|_| Duration::from_millis(dice.pick(&[4, 20, 150])));

    let played = in_virtual_time(seed, || async {
        let mut env = TestEnv::new(&scenario);
        env.auditor = None;
        let opt_out = |it: &mut Value| it["metadata"]["annotations"]["pitstop.dev/no-surge"] = "true".into();
        env.sim.store().modify(&DEPLOYMENTS, "shop", EXCLUDED, opt_out).expect("a Deployment");
        sleep(Duration::from_secs(2)).await;
        let first_boots = boots(&env);
        let mut availability = Availability::new(env.sim.store());
        let [link, other_link] = round_trips.map(Link::new);
        let (backends, other) = (link.connect(&env, "ann"), other_link.connect(&env, "bob"));
        let case = Case {
            env,
            link,
            terminal: Arc::default(),
            mishap,
            struck: RefCell::default(),
            violations: RefCell::default(),
        };

        let watches = async {
            let twin = async {
                if mishap == Mishap::Twin { Some(resolve(&other, &Arc::default()).await) } else { None }
            };
            tokio::join!(Box::pin(resolve(&backends, &case.terminal)), Box::pin(twin)).0
        };
        // A watch may keep waiting for the nodes that the tool leaves out.
        let update = async {
            while !first_boots.is_disjoint(&boots(&case.env)) {
                sleep(Duration::from_secs(5)).await;
            }
            sleep(Duration::from_mins(2)).await;
            while raised(&case.env).next().is_some() {
                sleep(Duration::from_secs(5)).await;
            }
        };
        let mut is_killed = false;
        let exit = tokio::select! {
            exit = timeout(Duration::from_mins(12), watches) => exit.ok(),
            () = update => None,
            () = case.strike(delay) => {
                is_killed = true;
                None
            }
            () = case.follow_counts() => unreachable!(),
            () = availability.follow() => panic!("the history is incomplete"),
        };

        let mut violations = case.violations.take();
        let named = if is_killed { Box::pin(case.ask_next_watch(&backends)).await } else { Vec::new() };
        for name in raised(&case.env).filter(|name| !named.iter().any(|text| text.contains(name))) {
            violations
                .insert(format!("guest/left: {name}, {exit:?} after {:#?}", case.terminal.texts("remedy")));
        }
        let periods = availability.periods(now().0).into_iter();
        for period in periods.filter(|it| it.is_down && !case.struck.borrow().contains(&it.app)) {
            violations.insert(format!("guest/outage: {period:?}"));
        }

        let has_passed = first_boots.is_disjoint(&boots(&case.env));
        let is_right = match mishap {
            Mishap::None | Mishap::Twin => {
                let [started, completed] =
                    ["remedy_started", "remedy_completed"].map(|name| case.terminal.texts(name).len());
                has_passed && started == completed && exit.is_none_or(|exit| exit == Exit::Done)
            }
            Mishap::Interrupt => exit == Some(Exit::Interrupted),
            _ => !case.terminal.texts("remedy_started").is_empty(),
        };
        if !is_right {
            violations.insert(format!(
                "guest/end: {exit:?}, passed: {has_passed}, after {:#?}",
                case.terminal.texts("remedy")
            ));
        }
        Vec::from_iter(violations)
    });

    let violations = played.unwrap_or_else(|_| vec!["panic".to_owned()]);
    violations.into_iter().map(|violation| format!("seed {seed} ({mishap:?}): {violation}")).collect()
}
