//! Benchmarks the console's core at 5,000 nodes, 150,000 pods and 15,000 PDBs: the time from a message to a
//! finished frame, next to its target. `large` measures the whole program, including its memory.
//!
//! ```text
//! cargo bench --bench frame            # 5,000 nodes
//! cargo bench --bench frame -- 500     # 500 nodes, with 30 pods and 3 PDBs for each
//! ```

use pitstop::console::model::Setup;
use pitstop::console::record::Recorder;
use pitstop::console::update::update;
use pitstop::console::view::draw;
use pitstop::console::{Code, Dialog, Key, Model, Msg};
use pitstop::domain::cluster::budget;
use pitstop::domain::cluster::pod::sample_of;
use pitstop::domain::cluster::scheduling::ResourceAmounts;
use pitstop::domain::cluster::usage::{NodeUsage, UsageReading};
use pitstop::domain::{
    Amount, BudgetConstraint, BudgetRow, Delta, Generation, NodeRow, Observation, PodRow, Readiness, Stamp,
};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::Instant;

const DEFAULT_NODES: usize = 5_000;
const PODS_PER_NODE: usize = 30;
const PODS_PER_BUDGET: usize = 10;
const NAMESPACES: usize = 500;
const ROUNDS: usize = 20;
const AREA: Rect = Rect::new(0, 0, 200, 60);
const GENERATION: Generation = Generation(1);
const KEY_TARGET: Duration = Duration::from_millis(16);
const DIALOG_TARGET: Duration = Duration::from_millis(100);

fn amounts(cpu_milli: u64, mebibytes: u64) -> ResourceAmounts {
    ResourceAmounts { cpu_milli, memory: mebibytes << 20, others: None }
}

fn node(number: usize) -> NodeRow {
    let labels = [
        ("kubernetes.io/hostname", format!("worker-{number}")),
        ("kubernetes.io/os", "linux".to_owned()),
        ("topology.kubernetes.io/zone", format!("zone-{}", number % 3)),
        ("karpenter.sh/nodepool", format!("pool-{}", number % 20)),
    ];

    NodeRow {
        uid: format!("uid-{number}"),
        roles: vec!["worker".to_owned()],
        readiness: Readiness::Ready,
        ready_since: Some(Stamp(0)),
        heartbeat: Some(Stamp(0)),
        version: "v1.34.2".to_owned(),
        kernel: "6.1.0-40-amd64".to_owned(),
        os_image: "Debian GNU/Linux 12".to_owned(),
        boot_id: format!("boot-{number}"),
        machine_id: format!("machine-{number}"),
        created: Some(Stamp(0)),
        pod_capacity: Some(110),
        allocatable: Some(amounts(16_000, 65_536)),
        labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        ..NodeRow::placeholder(format!("worker-{number}").into())
    }
}

fn namespace(app: usize) -> String {
    format!("team-{}", app % NAMESPACES)
}

fn pod(number: usize, nodes: usize) -> PodRow {
    let app = number / PODS_PER_BUDGET;
    PodRow {
        node: Some(format!("worker-{}", number % nodes).into()),
        created: Some(Stamp(0)),
        ..sample_of(&namespace(app), &format!("app-{app}"), &format!("app-{app}-{number}"))
    }
    .with_spec(|spec| spec.requests = amounts(50 + number as u64 % 401, 512))
}

fn budget(app: usize) -> BudgetRow {
    let demand = BudgetConstraint::MaxUnavailable(Amount::Pods(1));
    budget::sample_of(&namespace(app), &format!("app-{app}"), demand, [10, 9, 10])
}

/// The console's core, driven as the event loop drives it.
struct Console {
    model: Model,
    recorder: Recorder,
    buffer: Buffer,
    nodes: usize,
}

impl Console {
    fn new(nodes: usize) -> Self {
        let mut model = Model::new(Setup::default(), (AREA.width, AREA.height), Stamp(1_000));
        let pods = nodes * PODS_PER_NODE;
        update(&mut model, Msg::Connected(GENERATION, "bench".to_owned()));
        for observation in [
            Observation::Nodes(Delta::Reset((0..nodes).map(node).collect())),
            Observation::Budgets(Delta::Reset((0..pods / PODS_PER_BUDGET).map(budget).collect())),
            Observation::Pods(vec![Delta::Reset(
                (0..pods).map(|number| pod(number, nodes).into()).collect(),
            )]),
        ] {
            update(&mut model, Msg::Observed(GENERATION, observation));
        }
        Self { recorder: Recorder::new(&model), model, buffer: Buffer::empty(AREA), nodes }
    }

    /// Applies `msg`, draws a frame and returns the time that both took.
    fn send(&mut self, msg: Msg) -> Duration {
        let start = Instant::now();
        self.recorder.record(&self.model, &msg, self.model.now);
        update(&mut self.model, msg);
        self.buffer.reset();
        draw(&self.model, &mut self.buffer, AREA);
        start.elapsed()
    }

    /// Presses each key and returns the durations. A newline is Enter, and `~` is Esc.
    fn press(&mut self, keys: &str) -> Vec<Duration> {
        let key = |ch| match ch {
            '\n' => Key::new(Code::Enter),
            '~' => Key::new(Code::Esc),
            ch => Key::char(ch),
        };
        keys.chars().map(|ch| self.send(Msg::Key(key(ch), self.model.now))).collect()
    }

    /// Measures `keys` repeatedly. A tick before each round discards the cached order, as it does once per
    /// second.
    fn measure(&mut self, before: &str, keys: &str, after: &str) -> Vec<Duration> {
        let mut durations = Vec::new();
        for _ in 0..ROUNDS {
            self.press(before);
            update(&mut self.model, Msg::Tick(Stamp(1_000)));
            durations.extend(self.press(keys));
            self.press(after);
        }
        durations
    }

    fn report_usage(&mut self) {
        let sample = |(index, row): (u64, &NodeRow)| NodeUsage {
            node: row.name.clone(),
            cpu_milli: index * 7919 % 16_000,
            memory: (index * 104_729 % 65_536) << 20,
        };
        let nodes: Vec<_> = (0..).zip(self.model.known.cluster.nodes.values()).map(sample).collect();
        self.send(Msg::Usage(GENERATION, UsageReading { at: self.model.now, nodes: Ok(nodes.into()) }));
    }

    /// Starts a rolling update with 40% of the nodes updated and one being drained, and measures pod events
    /// on that node.
    fn measure_rolling_update(&mut self) -> Vec<Duration> {
        let drained = self.nodes - 1;
        let updated = (0..self.nodes * 2 / 5).map(|number| NodeRow {
            version: "v1.35.1".to_owned(),
            boot_id: "new".to_owned(),
            ..node(number)
        });
        for row in updated.chain([NodeRow { cordoned: true, ..node(drained) }]) {
            update(&mut self.model, Msg::Observed(GENERATION, Observation::Nodes(Delta::Upsert(row))));
        }
        self.send(Msg::Tick(Stamp(2_000)));
        self.press("6");

        let rounds = (0..ROUNDS).map(|round| {
            let row =
                PodRow { deleting: (round % 2 == 0).then_some(Stamp(60_000)), ..pod(drained, self.nodes) };
            self.send(Msg::Observed(GENERATION, Observation::Pods(vec![Delta::Upsert(row.into())])))
        });
        rounds.collect()
    }
}

/// Prints the median, 95th percentile and maximum. The target applies to the 95th percentile.
fn report(name: &str, target: Duration, mut durations: Vec<Duration>) -> std::io::Result<()> {
    durations.sort();
    let [median, p95, max] = [50, 95, 100].map(|percent| durations[(durations.len() - 1) * percent / 100]);
    let result = if p95 <= target { "ok" } else { "MISSED" };
    writeln!(std::io::stdout(), "{name:<34}{median:>10.2?}{p95:>10.2?}{max:>10.2?}{target:>8.0?}  {result}")
}

fn main() -> std::io::Result<()> {
    let nodes = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(DEFAULT_NODES);
    let mut console = Console::new(nodes);
    let mut out = std::io::stdout();
    writeln!(out, "{nodes} nodes, {} pods, 200x60", nodes * PODS_PER_NODE)?;
    writeln!(out, "{:<34}{:>10}{:>10}{:>10}{:>8}", "", "median", "95%", "max", "target")?;
    report("move", KEY_TARGET, console.measure("", "jjGkg", ""))?;
    report("move, sorted by CPU requests", KEY_TARGET, console.measure(":sort cpu\n", "jjGkg", ""))?;
    console.report_usage();

    let selector = "/topology.kubernetes.io/zone in (zone-0,zone-1),karpenter.sh/nodepool!=pool-3\n";
    for (name, before, keys, after) in [
        ("move, sorted by memory usage", ":sort memory\n", "jjGkg", ""),
        ("sort by each column", "", "sssssssssss", ":sort state\n"),
        ("type a word filter", "", "/worker-49\n", "~"),
        ("type a label selector", "", selector, "~"),
        ("move, with a label selector", selector, "jjGkg", "~"),
        ("move in PDBs", "3", "jjGkg", "1"),
        ("type a PDB filter", "3", "/team-7/app-10\n", "~1"),
    ] {
        report(name, KEY_TARGET, console.measure(before, keys, after))?;
    }

    for (name, key, confirms) in [
        ("drain dialog", "D", true),
        ("reboot dialog", "R", true),
        ("describe", "d", false),
        ("pods of a node", "\n", false),
    ] {
        console.press(key);
        let dialog = console.model.dialog();
        assert_eq!(
            dialog.map(|dialog| matches!(dialog, Dialog::Confirm(_))),
            Some(confirms),
            "{name}: {dialog:?}"
        );
        console.press("~");
        report(name, DIALOG_TARGET, console.measure("", key, "~"))?;
    }

    report("all pods", DIALOG_TARGET, console.measure(":pods", "\n", "~"))?;
    report("rolling update, pod event", KEY_TARGET, console.measure_rolling_update())?;
    report("rolling update, move", KEY_TARGET, console.measure("", "jjGkg", ""))
}
