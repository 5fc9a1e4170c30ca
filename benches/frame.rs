//! Benchmarks rendering with 500 nodes, 10,000 pods and 100 PDBs: one frame, key to frame, and event to frame during a
//! roll. Run with `cargo bench --bench frame`.

use pitstop::console::keymap::Key;
use pitstop::console::model::{Model, Setup};
use pitstop::console::msg::Msg;
use pitstop::console::update::update;
use pitstop::console::view::draw;
use pitstop::domain::budget::{self, Amount, BudgetConstraint, BudgetRow};
use pitstop::domain::feed::{Delta, Observation};
use pitstop::domain::ids::Generation;
use pitstop::domain::node::{NodeRow, Readiness};
use pitstop::domain::pod::{PodRow, sample_of};
use pitstop::domain::time::Stamp;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::Instant;

const NODES: usize = 500;
const PODS: usize = 10_000;
const NAMESPACES: usize = 50;
const BUDGETS: usize = 100;
const ROUNDS: usize = 300;
/// The nodes that are being drained in the mid-roll model.
const DRAINED: [usize; 3] = [401, 402, 403];

fn node(number: usize) -> NodeRow {
    NodeRow {
        uid: format!("uid-{number}"),
        roles: vec!["worker".to_owned()],
        readiness: Readiness::Ready,
        ready_since: Some(Stamp(0)),
        heartbeat: Some(Stamp(0)),
        cordoned: number.is_multiple_of(17),
        version: "v1.34.2".to_owned(),
        kernel: "6.1.0-40-amd64".to_owned(),
        os_image: "Debian GNU/Linux 12".to_owned(),
        boot_id: format!("boot-{number}"),
        machine_id: format!("machine-{number}"),
        created: Some(Stamp(0)),
        pod_capacity: Some(110),
        ..NodeRow::placeholder(format!("worker-{number:03}").into())
    }
}

fn namespace(number: usize) -> String {
    format!("team-{:02}", number % NAMESPACES)
}

fn pod(number: usize) -> PodRow {
    let app = format!("app-{}", number % BUDGETS);
    let row = sample_of(&namespace(number), &app, &format!("{app}-{number}"));
    PodRow { node: Some(format!("worker-{:03}", number % NODES).into()), created: Some(Stamp(0)), ..row }
}

fn budget(number: usize) -> BudgetRow {
    let demand = BudgetConstraint::MaxUnavailable(Amount::Percent(10));
    budget::sample_of(&namespace(number), &format!("app-{number}"), demand, [100, 90, 100])
}

fn idle_model() -> Model {
    let generation = Generation(1);
    let mut model = Model::new(Setup::default(), (200, 60), Stamp(1_000));
    for msg in [
        Msg::Joined(generation, "bench".to_owned()),
        Msg::Seen(generation, Observation::Nodes(Delta::Reset((0..NODES).map(node).collect()))),
        Msg::Seen(
            generation,
            Observation::Pods(vec![Delta::Reset((0..PODS).map(pod).map(Into::into).collect())]),
        ),
        Msg::Seen(generation, Observation::Budgets(Delta::Reset((0..BUDGETS).map(budget).collect()))),
    ] {
        update(&mut model, msg);
    }
    model
}

/// Returns the model in the middle of a roll, with 40% of the nodes updated and three being drained.
fn mid_roll_model() -> Model {
    let generation = Generation(1);
    let mut model = idle_model();
    for number in (0..NODES * 2 / 5).filter(|number| !number.is_multiple_of(17)) {
        let updated =
            NodeRow { version: "v1.35.1".to_owned(), boot_id: format!("boot-{number}-2"), ..node(number) };
        update(&mut model, Msg::Seen(generation, Observation::Nodes(Delta::Upsert(updated))));
    }
    for number in DRAINED {
        let drained = NodeRow { cordoned: true, ..node(number) };
        update(&mut model, Msg::Seen(generation, Observation::Nodes(Delta::Upsert(drained))));
    }
    update(&mut model, Msg::Key(Key::char('6'), Stamp(2_000)));
    model
}

/// Runs `round` repeatedly and returns the median and 95th percentile of its duration.
fn measure(mut round: impl FnMut()) -> (Duration, Duration) {
    let mut durations: Vec<Duration> = (0..ROUNDS)
        .map(|_| {
            let start = Instant::now();
            round();
            start.elapsed()
        })
        .collect();
    durations.sort();
    (durations[ROUNDS / 2], durations[ROUNDS * 95 / 100])
}

fn main() -> std::io::Result<()> {
    let mut model = idle_model();
    let area = Rect::new(0, 0, 200, 60);
    let mut buffer = Buffer::empty(area);
    let frame = measure(|| {
        buffer.reset();
        draw(&model, &mut buffer, area);
    });
    let mut down = true;
    let key = measure(|| {
        down = !down;
        let at = model.now;
        update(&mut model, Msg::Key(Key::char(if down { 'j' } else { 'k' }), at));
        buffer.reset();
        draw(&model, &mut buffer, area);
    });
    let mut roll = mid_roll_model();
    let rolling_update = measure(|| {
        buffer.reset();
        draw(&roll, &mut buffer, area);
    });
    let mut round = 0;
    let pod_event = measure(|| {
        // A pod on a draining node starts or stops terminating.
        round += 1;
        let row = PodRow { deleting: (round % 2 == 0).then_some(Stamp(60_000)), ..pod(DRAINED[round % 3]) };
        update(&mut roll, Msg::Seen(Generation(1), Observation::Pods(vec![Delta::Upsert(row.into())])));
        buffer.reset();
        draw(&roll, &mut buffer, area);
    });
    let mut out = std::io::stdout().lock();
    writeln!(
        out,
        "{NODES} nodes, {PODS} pods, {BUDGETS} budgets, 200x60, median and 95th percentile of {ROUNDS}"
    )?;
    for (name, (median, p95)) in [
        ("frame", frame),
        ("key to frame", key),
        ("rollout pane", rolling_update),
        ("roll, pod event to frame", pod_event),
    ] {
        writeln!(out, "{name:<26}{:>8.2} ms{:>8.2} ms", median.as_secs_f64() * 1e3, p95.as_secs_f64() * 1e3)?;
    }
    Ok(())
}
