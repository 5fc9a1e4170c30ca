//! Tests for reports built from a journal that two processes wrote.

use super::*;
use crate::store::journal::{self, Journal, JournalLine};
use crate::testing::step;
use pitstop_domain::run::progress::PodForecast;
use pitstop_domain::{Failure, FailureKind, Gate, OpId, Outcome, Plan, StepKind, Verdict};
use std::path::Path;

fn header(at: i64) -> JournalHeader {
    JournalHeader {
        version: journal::VERSION,
        run: "r1".into(),
        kind: Kind::Reboot,
        nodes: vec!["cp-1".into()],
        parent: None,
        probes: Vec::new(),
        context: "sim".into(),
        cluster: String::new(),
        route: String::new(),
        command_flags: String::new(),
        holder: "ann@desk".into(),
        job: None,
        requested_by: None,
        wraps_up: false,
        confirmed: "typed".into(),
        program: "0".into(),
        pid: 7,
        at: Stamp(at),
        spec: None,
        origin: crate::store::journal::Origin::LOCAL,
    }
}

fn pod(name: &str) -> PodKey {
    PodKey { namespace: "shop".into(), name: name.into(), uid: format!("u-{name}").into() }
}

fn write_event(journal: &Journal, at: i64, change: RunChange) {
    let event = RunEvent { op: OpId(1), run: "r1".into(), at: Stamp(at), change };
    journal.write_event(&event).expect("written");
}

fn write_request(journal: &Journal, at: i64, change: &str, response: Option<Result<(), &str>>) {
    let change = change.to_owned();
    journal
        .write(&JournalLine::Intent { at: Stamp(at), step: 1, change: change.clone(), what: None }, false)
        .expect("written");

    let Some(response) = response else { return };
    let message = response.err().unwrap_or_default().to_owned();
    let line = JournalLine::Result {
        at: Stamp(at + 5),
        step: 1,
        change,
        done: message.is_empty(),
        message,
        unanswered: false,
    };
    journal.write(&line, false).expect("written");
}

fn unfinished_journal(dir: &Path) -> Journal {
    let journal = Journal::create(dir, header(1000)).expect("a journal");
    let plan = Plan::new(
        Kind::Reboot,
        vec!["cp-1".into()],
        vec![step(StepKind::Preflight, "cp-1"), step(StepKind::Drain, "cp-1")],
    );
    write_event(&journal, 1000, RunChange::Planned { plan });
    write_event(&journal, 1001, RunChange::StepStarted { step: 0, attempt: 1 });

    let gate = Gate::new("api", "is it there", Verdict::Failed, "a | b is not", Stamp(1002));
    write_event(&journal, 1003, RunChange::GateRead { step: 0, gate });

    let failure = Failure::new(FailureKind::Denied, "1 check failed: api");
    write_event(
        &journal,
        1010,
        RunChange::StepEnded { step: 0, outcome: Outcome::Failed(failure), took_ms: 9, caveat: None },
    );

    let command = RunCommand::Accept { step: 0, gate: "api".into(), reason: "firewall".into() };
    write_event(&journal, 1020, RunChange::Decided { step: 0, command, by: "ann@desk".into() });
    write_event(&journal, 1030, RunChange::StepStarted { step: 0, attempt: 2 });
    write_event(
        &journal,
        1040,
        RunChange::StepEnded { step: 0, outcome: Outcome::Done("ok".into()), took_ms: 10, caveat: None },
    );

    let forecast = |name: &str, message: &str| PodForecast { pod: pod(name), description: message.into() };
    let pods =
        vec![forecast("a", "moves"), forecast("b", "waits"), forecast("c", "stays"), forecast("d", "moves")];
    write_event(
        &journal,
        1041,
        RunChange::Forecast { step: 1, pods, blocks: std::collections::BTreeMap::new() },
    );
    write_event(&journal, 1050, RunChange::StepStarted { step: 1, attempt: 1 });
    write_request(&journal, 1051, "evict shop/a (u-a)", Some(Ok(())));
    write_request(&journal, 1052, "evict shop/b (u-b)", Some(Err("no room")));
    write_request(&journal, 1060, "evict shop/b (u-b)", Some(Ok(())));
    write_request(&journal, 1070, "evict shop/d (u-d)", None);
    journal
}

#[test]
fn report_covers_original_and_resuming_process() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = unfinished_journal(dir.path()).path().to_owned();
    let (journal, _) = Journal::reopen(&path).expect("an unlocked journal");
    journal.write(&JournalLine::Header(header(5000)), true).expect("written");

    let resumed =
        RunChange::Resumed { by: "bob@desk".into(), confirmed: "flag".into(), aborts: false, view: None };
    write_event(&journal, 5000, resumed);
    write_event(&journal, 5001, RunChange::StepStarted { step: 1, attempt: 2 });
    write_event(
        &journal,
        5009,
        RunChange::StepEnded { step: 1, outcome: Outcome::Done("gone".into()), took_ms: 8, caveat: None },
    );

    write_event(
        &journal,
        5010,
        RunChange::Finished {
            state: RunState::Done,
            left: vec!["x | y".into()],
            open: Vec::new(),
            goal: None,
            outages: None,
        },
    );

    let report = RunReport::new(&journal::read(&path).expect("readable"));
    assert_eq!((report.sessions.len(), report.state, report.duration_ms()), (2, RunState::Done, 4010));
    assert_eq!(report.steps[0].attempts.len(), 2);
    assert_eq!((report.steps[0].took_ms, report.steps[0].gates[0].closed), (19, 1));

    let drain = &report.steps[1];
    assert_eq!((drain.attempts[0].ended, drain.attempts[1].took_ms), (None, Some(8)));

    let happened: Vec<&str> =
        report.predictions.iter().map(|prediction| prediction.happened.as_str()).collect();
    assert_eq!(
        happened,
        [
            "evicted on the first attempt",
            "evicted on attempt 2; previously refused: no room",
            "eviction not requested",
            "eviction requested, no response received"
        ]
    );
    assert!(report.timeline.is_sorted_by_key(|entry| entry.at));

    let page = render_markdown(&report);
    for expected in [
        "# reboot cp-1: done",
        "resumed by ann@desk",
        "check api at preflight, by ann@desk (firewall)",
        "| shop/b | waits | evicted on attempt 2; previously refused: no room |",
        "unknown (the process exited first)",
        "a \\| b is not",
        "- x \\| y",
        "run r1 resumed by bob@desk",
    ] {
        assert!(page.contains(expected), "{expected}\n{page}");
    }
}

#[test]
fn reports_killed_run_as_interrupted() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = unfinished_journal(dir.path()).path().to_owned();
    let report = RunReport::new(&journal::read(&path).expect("readable"));
    assert_eq!((report.state, report.ended), (RunState::Interrupted, None));
    let page = render_markdown(&report);
    assert!(page.contains("requested, no response received: evict shop/d (u-d)"), "{page}");
}

#[test]
fn outside_text_is_escaped_in_every_part_of_the_report() {
    let hostile = "<b>[x](y)\u{1b}[2J\n# h";
    let dir = tempfile::tempdir().expect("a directory");
    let journal = unfinished_journal(dir.path());
    let command = RunCommand::Accept { step: 0, gate: "api".into(), reason: hostile.into() };
    write_event(&journal, 1080, RunChange::Decided { step: 0, command, by: hostile.into() });

    let outcome = Outcome::Failed(Failure::new(FailureKind::Refused, hostile));
    write_event(&journal, 1090, RunChange::StepEnded { step: 1, outcome, took_ms: 1, caveat: None });

    let mut report = RunReport::new(&journal::read(journal.path()).expect("readable"));
    report.what = hostile.into();
    report.result = Some(hostile.into());
    report.sessions[0].by = hostile.into();
    report.context = "a`*b*".into();

    let page = render_markdown(&report);
    assert!(page.starts_with(r"# &lt;b>\[x\](y) # h cp-1") && page.contains("context `` a`*b* ``"), "{page}");
    for markup in ["<b>", "[x]", "\u{1b}", "\n# h"] {
        assert!(!page.contains(markup), "{markup:?} in\n{page}");
    }
}
