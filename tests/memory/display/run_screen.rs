//! Tests of what the screen shows during a run: the current action, the other panes, the banners and the
//! colors.

use crate::screens::cluster::{self, FIRST_GENERATION};
use crate::screens::{
    NOW, ago, frame_styles, frame_text, press, render_frame, rolling_update, runs, send, type_text,
};
use pitstop::console::{Code, Key, Model, Msg};
use pitstop::domain::health::finding::Finding;
use pitstop::domain::{
    Delta, Failure, FailureKind, Kind, Liveness, MemberHealth, NodeName, Observation, Offender, Outcome,
    Plan, Roll, RollGroup, RollNode, RollOptions, RunChange, RunState, Severity, Source, Step, StepKind,
};
use pitstop_testkit::console::with_console_sized;
use std::time::Duration;

fn screen(model: &Model) -> String {
    frame_text(&render_frame(model, 80, 24))
}

fn assert_shows(screen: &str, texts: &[&str]) {
    for text in texts {
        assert!(screen.contains(text), "{text:?} in\n{screen}");
    }
}

fn line_of(screen: &str, text: &str) -> usize {
    screen.lines().position(|line| line.contains(text)).unwrap_or_else(|| panic!("{text:?} in\n{screen}"))
}

/// Reports an etcd cluster with members on `cp-1` to `cp-{count}`, of which the first `silent` do not
/// respond.
fn set_etcd(model: &mut Model, count: u64, silent: usize, leader: u64) {
    let mut view = cluster::etcd();
    view.members = (1..=count).map(|id| cluster::member(id, &format!("cp-{id}"))).collect();
    for (index, member) in view.members.iter_mut().enumerate() {
        member.status.as_mut().unwrap().leader = leader;
        if index < silent {
            member.health = MemberHealth::Silent(Failure::new(FailureKind::Timeout, "no response within 2s"));
        }
    }
    send(model, Msg::Etcd(FIRST_GENERATION, view));
}

#[test]
fn drain_and_all_panes_fit_80x24_with_five_etcd_members() {
    let mut model = runs::draining();
    set_etcd(&mut model, 5, 0, 2);
    let screen = screen(&model);
    assert_shows(
        &screen,
        &["✓ Snapshot", "▶ Drain", "· Uncordon", "left", "5/12 pods", "1 Nodes", "3 PDBs", "4 Log"],
    );
    assert_eq!(screen.matches("● healthy").count(), 5, "{screen}");
    assert_eq!(line_of(&screen, "✗ Blocked"), line_of(&screen, "REASON") + 1, "{screen}");
}

#[test]
fn blocked_drain_has_one_count_and_lists_its_pdb_first() {
    let workload = |name: &str, budget: &str| {
        format!(
            "[[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"{name}\"\nreplicas = 2\n\
             budget = {{ {budget} }}\n"
        )
    };

    let workloads = workload("api", "max_unavailable = 2") + &workload("ledger", "max_unavailable = 0");
    with_console_sized((80, 24), &format!("[size]\nworkers = 2\n{workloads}"), async |driver, _| {
        driver.wait_for("shop/ledger").await;
        driver.type_line(":drain worker-1").await;
        driver.wait_for_dialog("Enter drain").await;
        driver.type_line("worker-1").await;
        driver.wait_for("1 pod blocked by PDB shop/ledger").await;
        let screen = driver.wait_for("1 blocks this drain").await;
        assert_shows(&screen, &["X abort", "0 disruptions allowed", "Times out in"]);
        assert_eq!(screen.matches("✗ Blocked").count(), 1, "{screen}");
        let pdb = screen.lines().nth(line_of(&screen, "3 PDBs") + 1).unwrap();
        assert!(pdb.contains("shop/ledger"), "{screen}");
        driver.hang_up();
    });
}

#[test]
fn every_running_step_shows_its_activity_and_only_a_near_timeout() {
    for step in 0..16 {
        let mut model = runs::after_steps(step);
        runs::emit(&mut model, ago(2), RunChange::StepStarted { step, attempt: 1 });
        let activity =
            pitstop::domain::run::progress::phase::describe_activity(&model.runs[0].steps[step].step);
        assert_shows(&screen(&model), &[&activity]);
        assert!(!screen(&model).contains("Times out"));

        model.now = NOW.plus(Duration::from_mins(25));
        assert_shows(&screen(&model), &["Times out in 4m58s"]);
    }
    assert_shows(&screen(&runs::rebooting()), &["host ─", "kubelet ─"]);
}

#[test]
fn one_key_lists_all_steps_and_escape_returns() {
    let mut model = runs::waiting();
    assert!(!screen(&model).contains("wait for shutdown"));
    type_text(&mut model, "j");
    let labels: Vec<&str> = model.runs[0].steps.iter().map(|view| view.step.kind.label()).collect();
    assert_shows(&screen(&model), &labels);
    press(&mut model, &[Key::new(Code::Esc)]);
    assert_shows(&screen(&model), &["Next: drain", "4 Log"]);
}

#[test]
fn failed_checks_come_before_passed_ones() {
    let mut model = runs::failed();
    model.lists.run.selected = model.runs[0].current();
    let screen = frame_text(&render_frame(&model, 160, 60));
    let order = ["✗ 2 of 3 voters healthy", "? cp-3 did not respond", "✓ every other control-plane node"];
    assert!(order.map(|text| line_of(&screen, text)).is_sorted(), "{screen}");
}

#[test]
fn only_the_focused_pane_has_a_cursor() {
    for (key, cursors) in [("1", 1), ("2", 1), ("3", 1), ("5", 0)] {
        let mut model = runs::draining();
        type_text(&mut model, key);
        let screen = frame_text(&render_frame(&model, 160, 45));
        assert_eq!(screen.matches('▸').count(), cursors, "{screen}");
    }
}

#[test]
fn etcd_outage_is_an_error_only_if_it_is_not_planned() {
    let errors = |model: &Model| {
        let styles = frame_styles(&render_frame(model, 160, 45));
        styles.lines().filter(|line| line.contains("209/- bold") && line.contains("unreachable")).count()
    };
    let mut model = runs::rebooting();
    set_etcd(&mut model, 3, 1, 2);
    assert_eq!(errors(&model), 0);
    assert_shows(&screen(&model), &["↻ rebooting", "can lose 0"]);
    runs::emit(&mut model, NOW, RunChange::State { state: RunState::Failed, automatic: false });
    assert!(errors(&model) > 0);
}

#[test]
fn log_records_the_loss_of_quorum_that_follows_the_loss_of_members() {
    let losses =
        |model: &Model| model.log.iter().filter(|(_, line)| line.text.contains("QUORUM LOST")).count();
    let mut model = cluster::connected();
    set_etcd(&mut model, 3, 2, 3);
    assert_eq!(losses(&model), 0, "the leader has not stepped down yet");

    set_etcd(&mut model, 3, 2, 0);
    set_etcd(&mut model, 3, 2, 0);
    assert_eq!(losses(&model), 1);
}

#[test]
fn header_does_not_show_etcd_as_healthy_without_quorum() {
    let mut model = cluster::connected();
    set_etcd(&mut model, 3, 2, 0);
    assert_shows(&screen(&model), &["QUORUM LOST", "etcd ✗"]);
}

#[test]
fn silence_of_the_whole_cluster_points_at_the_local_connection() {
    let mut model = runs::rebooting();
    set_etcd(&mut model, 3, 3, 2);
    send(&mut model, Msg::Tick(NOW.plus(Duration::from_mins(3))));
    assert_shows(&screen(&model), &["check this machine's network"]);
    assert!(!screen(&model).contains("slower"));
    let live = Liveness::Live(model.now);
    send(&mut model, Msg::Source(FIRST_GENERATION, Source::Ssh, live));
    assert_shows(&screen(&model), &["API server unreachable", "slower than expected"]);
}

#[test]
fn success_banner_expires_but_leftovers_stay() {
    let later = |mut model: Model| {
        send(&mut model, Msg::Tick(NOW.plus(Duration::from_secs(25))));
        screen(&model)
    };
    let mut clean = runs::finished();
    clean.evicted_pods.clear();
    assert_shows(&screen(&clean), &["reboot done in"]);
    assert!(!later(clean).contains("reboot done in"));
    assert_shows(&later(runs::undone()), &["reboot aborted in"]);
}

#[test]
fn worst_news_comes_first() {
    let mut model = runs::failed();
    let offender = Offender::new("Deployment", "shards", "has 3 of 4 pods Ready");
    let gates = vec!["applications".into()];
    model.known.findings = vec![Finding {
        gates,
        weight: Severity::Stops,
        offender,
        age_ms: None,
        consequences: Vec::new(),
        nodes: Vec::new(),
    }];

    let failed = screen(&model);
    assert_eq!(["payments/ledger is down", "T retry"].map(|text| line_of(&failed, text)), [1, 3], "{failed}");

    // A console that has resumed the run knows only from its baseline what was broken before.
    model.runs[0].broken_before = vec!["payments/ledger".to_owned()];
    let resumed = screen(&model);
    assert!(!resumed.contains("payments/ledger is down"), "{resumed}");

    let mut model = rolling_update::stuck();
    let mut finished = runs::finished().runs.remove(0);
    finished.ended = Some(model.now);
    finished.nodes = Vec::new();
    model.open = Some(finished.op);
    model.runs.push(finished);

    let stuck = screen(&model);
    assert_eq!(["Update stuck", "done in"].map(|text| line_of(&stuck, text)), [1, 2], "{stuck}");
}

#[test]
fn banner_always_offers_abort() {
    for step in 0..16 {
        let mut model = runs::after_steps(step);
        runs::emit(&mut model, NOW, RunChange::State { state: RunState::Waiting, automatic: false });
        for width in [60, 80] {
            let screen = frame_text(&render_frame(&model, width, 24));
            assert_eq!(line_of(&screen, "X abort"), 1, "{screen}");
        }
    }
}

#[test]
fn defragmentation_names_each_member() {
    let mut model = cluster::connected();
    let steps =
        ["cp-1", "cp-2", "cp-3"].map(|node| Step::for_node(StepKind::Defragment, &node.into(), "", ""));
    runs::emit(
        &mut model,
        ago(9),
        RunChange::Planned { plan: Plan::new(Kind::Defrag, Vec::new(), steps.to_vec()) },
    );
    runs::emit(&mut model, ago(9), RunChange::StepStarted { step: 0, attempt: 1 });
    assert_shows(&screen(&model), &["▶ Defragment cp-1", "· Defragment cp-3", "Defragmenting etcd on cp-1"]);
    type_text(&mut model, "5j");
    assert_shows(&screen(&model), &["defragment cp-1", "defragment cp-2", "defragment cp-3"]);
}

#[test]
fn large_roll_is_summarized_and_estimated_from_its_finished_nodes() {
    let mut model = cluster::connected();
    let names: Vec<NodeName> = (1..=5000).map(|number| format!("worker-{number}").as_str().into()).collect();
    let rows = names.iter().map(|name| cluster::node(name.as_str())).collect();
    send(&mut model, Msg::Observed(FIRST_GENERATION, Observation::Nodes(Delta::Reset(rows))));

    let steps = names.iter().map(|node| Step::for_node(StepKind::NodeRun, node, "", "")).collect();
    let nodes =
        names.iter().map(|node| RollNode { node: node.clone(), group: RollGroup::Workers, zone: None });
    let options = RollOptions { node_interval: Duration::from_secs(6), ..RollOptions::default() };
    let roll = Roll { options, nodes: nodes.collect(), left_alone: Vec::new(), place: None };
    let plan = Plan { roll: Some(Box::new(roll)), ..Plan::new(Kind::Roll, names, steps) };
    runs::emit(&mut model, ago(40), RunChange::Planned { plan });
    assert_shows(&frame_text(&render_frame(&model, 160, 45)), &["(default estimate)"]);

    runs::emit(&mut model, ago(40), RunChange::StepStarted { step: 0, attempt: 1 });
    let outcome = Outcome::Done(String::new());
    runs::emit(&mut model, ago(10), RunChange::StepEnded { step: 0, outcome, took_ms: 12_000, caveat: None });
    assert_shows(&screen(&model), &["about 25h left", "workers 1/5000", "next worker-2, worker-3", " more"]);
}
