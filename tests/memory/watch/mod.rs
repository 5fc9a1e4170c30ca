//! Tests for `pitstop watch` on the simulated cluster.

mod closing;
mod daemon_sets;
mod facts;
pub(super) mod late_arrival;
mod partial;
mod proof;
mod resolving;
pub(super) mod rolling_update;
mod slow_start;
mod status;

use pitstop::commands::watch::{Detail, watch};
use pitstop::domain::Exit;
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::output::embedding::{Embedder, embed};
use pitstop_testkit::console;
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);

/// Keeps what `pitstop watch` prints.
#[derive(Default)]
struct Terminal {
    lines: parking_lot::Mutex<Vec<String>>,
    interrupts: tokio::sync::Notify,
}

impl Embedder for Terminal {
    fn print(&self, line: &str) {
        self.lines.lock().push(line.to_owned());
    }

    fn observe(&self, _: &pitstop::domain::RunEvent) {}

    fn interrupts(&self) -> &tokio::sync::Notify {
        &self.interrupts
    }
}

pub struct Watched {
    /// `None` if the watch has not ended.
    pub exit: Option<Exit>,
    pub lines: Vec<String>,
}

impl Watched {
    /// Runs the watch for at most `timeout`, and `meanwhile` beside it.
    pub fn run(
        scenario: &str,
        args: WatchArgs,
        detail: Detail,
        timeout: Duration,
        meanwhile: impl AsyncFnOnce(&TestEnv),
    ) -> Self {
        console::block_on_paused(async {
            let env = TestEnv::new(scenario);
            let terminal = Arc::new(Terminal::default());
            let command = Box::pin(watch(&env.backends, args, None, None, detail, None));
            let watching = tokio::time::timeout(timeout, embed(terminal.clone(), command));

            let (exit, ()) = tokio::join!(watching, meanwhile(&env));
            let lines = terminal.lines.lock().clone();
            Self { exit: exit.ok().map(|exit| exit.expect("a result")), lines }
        })
    }

    fn json(scenario: &str, meanwhile: impl AsyncFnOnce(&TestEnv)) -> Self {
        Self::run(scenario, WatchArgs::default(), Detail::Json, HOUR, meanwhile)
    }

    fn events(&self, name: &str) -> Vec<Value> {
        let events = self.lines.iter().map(|line| serde_json::from_str::<Value>(line).expect("an event"));
        events.filter(|event| event["event"] == name).collect()
    }

    fn result_event(&self) -> Value {
        self.events("account").pop().expect("a result")
    }

    /// Returns the kind and the link of each fault in the result.
    fn faults(&self) -> Vec<String> {
        let describe = |fault: &Value| format!("{} {}", fault["kind"], fault["link"]).replace('"', "");
        self.result_event()["faults"].as_array().expect("a list").iter().map(describe).collect()
    }
}

async fn after(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Returns a cluster with three workers, of which the first two are upgraded without a drain, at 40s and 80s.
fn in_place(rest: &str, events: &str) -> String {
    let upgrade = |at: u32, node: &str| {
        format!(
            "{{ at = '{at}s', action = {{ do = 'software', node = '{node}', version = 'v1.34.3', restart = true }} }}"
        )
    };
    let pool = |node: &str, pool: &str| {
        format!(
            "{{ name = '{node}', labels = {{ agentpool = '{pool}', 'cloud.google.com/gke-nodepool' = '{pool}' }} }}"
        )
    };
    format!(
        "size = {{ control_planes = 1, workers = 3 }}\nnode = [{}, {}, {}]\nevent = [{}, {}, {events}]\n{rest}",
        pool("worker-1", "main"),
        pool("worker-2", "main"),
        pool("worker-3", "side"),
        upgrade(40, "worker-1"),
        upgrade(80, "worker-2"),
    )
}
