//! Tests for the default text output of a run.

use super::*;
use crate::commands::run::progress::running_lines;
use crate::domain::{Failure, FailureKind, OpId, Plan, Progress, Step};

/// A run with one running step, whose events are formatted as they are applied.
struct Harness {
    run: RunView,
    formatter: ActionFormatter,
}

fn event(seconds: i64, change: RunChange) -> RunEvent {
    RunEvent { op: OpId(1), run: "r".into(), at: Stamp(seconds * 1000), change }
}

fn text(lines: &[Line]) -> String {
    lines.iter().flat_map(|line| line.rows(usize::MAX)).collect::<Vec<_>>().join("\n")
}

impl Harness {
    fn new(kind: StepKind) -> Self {
        let plan = Plan::new(
            Kind::Reboot,
            vec!["w1".into()],
            vec![Step::for_node(kind, &"w1".into(), "", "join it")],
        );
        let run = RunView::from_first_event(&event(0, RunChange::Planned { plan })).unwrap();
        let mut harness = Self { run, formatter: ActionFormatter::new(false) };
        harness.emit(0, RunChange::StepStarted { step: 0, attempt: 1 });
        harness
    }

    fn emit(&mut self, seconds: i64, change: RunChange) -> String {
        let event = event(seconds, change);
        self.run.apply(&event);
        text(&self.formatter.format_event(&self.run, &event))
    }

    fn note(&mut self, text: &str, warn: bool) -> String {
        self.emit(0, RunChange::Noted { step: 0, text: text.to_owned(), warn, is_output: false, topic: None })
    }

    fn note_about(&mut self, topic: NoteTopic, text: &str, warn: bool) -> String {
        self.emit(
            0,
            RunChange::Noted { step: 0, text: text.to_owned(), warn, is_output: false, topic: Some(topic) },
        )
    }

    fn end(&mut self, outcome: Outcome) -> String {
        self.emit(1, RunChange::StepEnded { step: 0, outcome, took_ms: 1000, caveat: None })
    }

    fn due(&mut self, seconds: i64) -> String {
        text(&self.formatter.due_lines(&self.run, Stamp(seconds * 1000)))
    }

    fn wait_for_budget(&mut self, waiting: Waiting) -> String {
        let wait = BudgetWait {
            node: "w1".into(),
            pod: pod("web-1"),
            budget: BudgetKey { namespace: "shop".into(), name: "web".into() },
            why: "0 disruptions allowed".to_owned(),
            waiting,
        };
        let items = vec!["shop/web-1: waiting".to_owned()];
        let progress =
            Progress { text: "0 of 1 removed".to_owned(), items, waits: vec![wait], ..Progress::default() };
        self.emit(0, RunChange::Progressed { step: 0, progress })
    }
}

fn pod(name: &str) -> PodKey {
    PodKey { namespace: "shop".into(), name: name.into(), uid: "1".into() }
}

#[test]
fn blocked_pod_is_reported_once_with_its_pdb_and_remedy() {
    let mut harness = Harness::new(StepKind::Drain);
    let output = harness.wait_for_budget(Waiting::Never);
    assert!(output.contains("PDB shop/web blocks shop/web-1"), "{output}");
    assert!(output.contains("pitstop plan resolve shop/web"), "{output}");
    assert_eq!(harness.wait_for_budget(Waiting::Never) + &harness.due(100), "");
}

#[test]
fn routine_wait_is_reported_only_if_it_lasts() {
    let mut harness = Harness::new(StepKind::Drain);
    assert_eq!(harness.note_about(NoteTopic::Refusal(pod("web-1")), "PDB", true), "");
    assert_eq!(harness.note_about(NoteTopic::Refusal(pod("web-10")), "webhook", true), "");
    assert_eq!(harness.wait_for_budget(Waiting::Helps), "");
    let output = harness.due(5);
    assert!(output.contains("webhook") && !output.contains("PDB"), "{output}");
    assert!(harness.due(30).contains("PDB shop/web blocks shop/web-1"));
    let running = text(&running_lines(&harness.run, Stamp(45_000)));
    assert!(
        ["0 of 1 removed", "45s", "shop/web-1: waiting"].iter().all(|part| running.contains(part)),
        "{running}"
    );
}

#[test]
fn held_back_warning_is_printed_when_the_step_ends() {
    let mut harness = Harness::new(StepKind::Drain);
    harness.note("Service shop/web has no ready endpoints", true);
    assert!(harness.end(Outcome::Done("drained".to_owned())).contains("no ready endpoints"));
}

#[test]
fn deleted_pod_is_reported_with_its_manifest() {
    let mut harness = Harness::new(StepKind::Drain);
    harness.note_about(NoteTopic::SavedManifest(pod("bare")), "to recreate it, run this", false);
    let output = harness.emit(0, RunChange::Deleted { step: 0, pods: vec![pod("bare")] });
    assert!(output.contains("to recreate it"), "{output}");
}

#[test]
fn command_output_is_shown_only_after_a_failure() {
    let failure = Failure::new(FailureKind::Refused, "exited with status 100").with_hint("fix it");
    for (outcome, is_shown) in
        [(Outcome::Done("succeeded".to_owned()), false), (Outcome::Failed(failure), true)]
    {
        let mut harness = Harness::new(StepKind::Patch);
        let quiet: String = (1..=20).map(|number| harness.note(&format!("line {number}."), false)).collect();
        let output = harness.end(outcome);
        assert!(quiet.is_empty() && !output.contains("line 10."), "{output}");
        assert_eq!(
            (output.contains("line 20."), output.contains("hint: fix it")),
            (is_shown, is_shown),
            "{output}"
        );
    }
}

#[test]
fn bookkeeping_is_silent_unless_it_warns() {
    assert_eq!(Harness::new(StepKind::Lock).end(Outcome::Done("acquired".to_owned())), "");
    assert!(Harness::new(StepKind::Lock).end(Outcome::Warned("adopted".to_owned())).contains("adopted"));
}

#[test]
fn manual_replacement_shows_the_join_command() {
    let mut harness = Harness::new(StepKind::Provision);
    assert_eq!(harness.note("creating the instance", false), "");
    assert!(harness.note_about(NoteTopic::Instruction, "run: join it", false).contains("run: join it"));
}
