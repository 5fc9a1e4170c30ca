//! Draws the confirmation of each kind of step at 80x24.

use super::{emit, with_run};
use crate::dialogs::{Dialog, step};
use crate::input::keymap::Command;
use crate::model::Model;
use crate::status::problem_list;
use pitstop_domain::{Failure, FailureKind, NodeRow, Outcome, RunChange, RunState, StepKind};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

const AREA: Rect = Rect::new(0, 0, 80, 24);

/// Returns a run that waits at `kind` on the last of 43 nodes. All names start with `prefix`.
fn waiting_at(kind: StepKind, prefix: &str) -> Model {
    let mut model = with_run(&[kind]);
    model.size = (AREA.width, AREA.height);
    model.setup.policy.context = format!("{prefix}production");

    let cluster = &mut model.known.cluster;
    let template = NodeRow { cordoned: true, ..cluster.nodes.get(&"cp-1".into()).unwrap().clone() };
    let others = (10..50).map(|number| format!("aa{number}"));
    let names = others.chain(["etc1", "etc2", "etc3"].map(str::to_owned));
    cluster.nodes = names
        .map(|name| NodeRow { name: format!("{prefix}{name}").as_str().into(), ..template.clone() })
        .collect();
    for (index, member) in cluster.etcd.as_mut().unwrap().members.iter_mut().enumerate() {
        member.name = format!("{prefix}etc{}", index + 1);
        member.node = Some(member.name.as_str().into());
    }
    model.lists = crate::model::Lists::default();

    let run = &mut model.runs[0];
    run.nodes = vec![format!("{prefix}etc3").as_str().into()];
    run.steps[0].step.node = run.nodes.first().cloned();
    run.steps[0].step.unchecked = vec!["one of many details".to_owned(); 20];
    model
}

fn screen(model: &Model) -> Vec<String> {
    let mut buf = Buffer::empty(AREA);
    crate::view::draw(model, &mut buf, AREA);
    AREA.rows().map(|row| row.positions().map(|position| buf[position].symbol()).collect()).collect()
}

fn assert_cluster_is_in_view(model: &Model) {
    let lines = screen(model);
    let all = lines.join("\n");
    let row_of = |title: &str| lines.iter().position(|line| line.contains(title)).expect(&all);

    let run_pane = lines[1..row_of("1 Nodes")].concat();
    let prompt = model.step_prompt().unwrap();
    assert!(run_pane.contains(&model.setup.policy.context), "{all}");
    assert!(run_pane.contains(&format!("{} {}", prompt.key(), prompt.verb)), "{all}");

    let tables = &lines[row_of("2 etcd") + 1..row_of("3 PDBs")];
    let half =
        |first: usize| tables.iter().flat_map(|line| line.chars().skip(first).take(40)).collect::<String>();
    assert!(half(0).contains("etc3"), "{all}");
    assert!(["etc1", "etc2", "etc3"].iter().all(|member| half(40).contains(member)), "{all}");
    assert!(row_of("3 PDBs") + 1 < row_of("4 Log") && row_of("4 Log") + 2 < lines.len(), "{all}");
}

#[test]
fn every_confirmation_leaves_the_members_and_the_target_in_view() {
    let commands = [Command::Confirm, Command::Retry, Command::Automatic, Command::Skip, Command::Abort];
    for prefix in ["", "gke-prod-europe-west4-spot-e2-std-4-0c5e77aa-"] {
        for kind in StepKind::ALL {
            let mut model = waiting_at(kind, prefix);
            for (command, is_expanded) in
                commands.map(|it| (it, false)).into_iter().chain([(Command::Confirm, true)])
            {
                let mut prompt = step::content::build(&model, &model.runs[0], command);
                prompt.prompt.is_expanded = is_expanded;
                model.dialogs = vec![Dialog::Step(Box::new(prompt))];
                assert_cluster_is_in_view(&model);
            }
        }
    }
}

#[test]
fn failed_step_of_the_banner_is_a_problem_that_opens_the_step() {
    let mut model = with_run(&[StepKind::Cordon]);
    let outcome = Outcome::Failed(Failure::new(FailureKind::Timeout, "timed out"));
    emit(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 1, caveat: None });
    emit(&mut model, RunChange::State { state: RunState::Failed, automatic: false });

    let page = Some(crate::Subject::Step(model.runs[0].op, 0));
    assert!(problem_list::all(&model).iter().any(|entry| entry.page == page && entry.problem.is_alarm()));
}

#[test]
fn advice_uses_only_commands_that_the_console_has() {
    let model = crate::samples::model();
    for (_, command) in pitstop_domain::base::command::CONSOLE_COMMANDS {
        let typed = command[1..].replace("{}", "worker-1");
        assert!(crate::dialogs::palette::parse::parse(&model, &typed).is_ok(), "{typed}");
    }
}
