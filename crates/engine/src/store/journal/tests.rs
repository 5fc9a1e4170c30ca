//! Tests for writing, truncating, copying and reading journals.

use super::*;
use crate::testing::step;
use pitstop_domain::{OpId, Outcome, Plan, RunState, StepKind};

fn header(run: &str) -> JournalHeader {
    JournalHeader {
        version: VERSION,
        run: run.into(),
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
        pid: 1,
        at: Stamp(1000),
        spec: None,
        origin: crate::store::journal::Origin::LOCAL,
    }
}

fn event(change: RunChange) -> RunEvent {
    RunEvent { op: OpId(1), run: "r1".into(), at: Stamp(2000), change }
}

fn started_journal(dir: &Path) -> Journal {
    let journal = Journal::create(dir, header("r1")).unwrap();
    let plan = Plan::new(
        Kind::Reboot,
        vec!["cp-1".into()],
        vec![step(StepKind::Cordon, "cp-1"), step(StepKind::Drain, "cp-1")],
    );

    for change in [
        RunChange::Planned { plan },
        RunChange::StepStarted { step: 0, attempt: 1 },
        RunChange::StepEnded { step: 0, outcome: Outcome::Done("cordoned".into()), took_ms: 7, caveat: None },
    ] {
        journal.write_event(&event(change)).unwrap();
    }
    journal
}

#[test]
fn reads_back_written_events() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    let record = read(journal.path()).unwrap();
    assert!(record.is_alive && !record.is_torn && !record.is_unfinished());
    assert_eq!(record.header, header("r1"));
    assert_eq!(record.events.len(), 3);
    assert!(record.view.unwrap().has_completed(StepKind::Cordon));
}

#[test]
fn killed_run_is_interrupted_and_lists_leftovers() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    let change = "evict shop/web-1".to_owned();
    journal.write(&JournalLine::Intent { at: Stamp(3000), step: 1, change, what: None }, true).unwrap();

    let path = journal.path().to_owned();
    drop(journal);
    let mut text = std::fs::read(&path).unwrap();
    text.extend_from_slice(b"{\"line\":\"resu");
    std::fs::write(&path, text).unwrap();

    let record = read(&path).unwrap();
    assert!(record.is_torn && record.is_unfinished());
    assert_eq!(record.state(), RunState::Interrupted);
    assert_eq!(
        record.describe_leftovers(),
        [
            "cp-1 is cordoned by this run: pitstop uncordon cp-1",
            "requested, no response received: evict shop/web-1"
        ]
    );
}

#[test]
fn lists_unanswered_changes_unless_run_succeeded() {
    for (state, is_listed) in [(RunState::Aborted, true), (RunState::Failed, true), (RunState::Done, false)] {
        let dir = tempfile::tempdir().unwrap();
        let journal = started_journal(dir.path());
        let change = "evict shop/web-1 (u1)".to_owned();
        journal.write(&JournalLine::Intent { at: Stamp(3000), step: 1, change, what: None }, true).unwrap();
        journal
            .write_event(&event(RunChange::Finished {
                state,
                left: Vec::new(),
                open: Vec::new(),
                goal: None,
                outages: None,
            }))
            .unwrap();

        let path = journal.path().to_owned();
        drop(journal);
        let leftovers = read(&path).unwrap().describe_leftovers();
        assert_eq!(
            leftovers.iter().any(|text| text.contains("evict shop/web-1 (u1)")),
            is_listed,
            "{state:?}"
        );
    }
}

#[test]
fn counts_each_evicted_pod_once() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    for uid in ["u1", "u2", "u1"] {
        let change = format!("evict shop/web ({uid})");
        journal
            .write(
                &JournalLine::Intent { at: Stamp(3000), step: 1, change: change.clone(), what: None },
                true,
            )
            .unwrap();

        let line = JournalLine::Result {
            at: Stamp(3001),
            step: 1,
            change,
            done: true,
            message: String::new(),
            unanswered: false,
        };

        journal.write(&line, true).unwrap();
        let checkpoint = Box::default();
        journal.write(&JournalLine::Checkpoint { at: Stamp(3002), checkpoint }, true).unwrap();
    }

    let record = read(journal.path()).unwrap();
    assert_eq!(record.checkpoint.drain.moved[&1].len(), 2);
    assert_eq!(record.view.unwrap().steps[1].progress.as_ref().and_then(|progress| progress.moved), Some(2));
}

#[test]
fn malformed_line_error_includes_line_number() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    let text = std::fs::read_to_string(journal.path()).unwrap();
    let broken = text.replacen("\"step_started\"", "\"step_st", 1);
    std::fs::write(journal.path(), broken).unwrap();
    let error = read(journal.path()).unwrap_err();
    assert!(error.message.contains("r1.jsonl:3:"), "{error}");
}

#[test]
fn rejects_newer_format_version() {
    let dir = tempfile::tempdir().unwrap();
    let journal =
        Journal::create(dir.path(), JournalHeader { version: VERSION + 1, ..header("r2") }).unwrap();
    assert!(read(journal.path()).unwrap_err().message.contains("newer pitstop"));
}

#[test]
fn create_does_not_overwrite_existing_journal() {
    let dir = tempfile::tempdir().unwrap();
    drop(started_journal(dir.path()));
    assert!(Journal::create(dir.path(), header("r1")).is_err());
    assert_eq!(list(dir.path()).len(), 1);
    assert!(list(&dir.path().join("elsewhere")).is_empty());
}

#[test]
fn copy_removes_secrets_and_preserves_run() {
    const PLANTED: [&str; 6] = [
        "hunter2",
        "eyJhbGciOiJSUzI1NiIs.eyJpc3MiOiJrdWJl.c2lnbmF0dXJl",
        "abcdef.0123456789abcdef",
        "MIIEowIBAAKCAQEA",
        "AKIAIOSFODNN7EXAMPLE",
        "s3cr3t-login",
    ];

    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    let note = |text: String| {
        journal
            .write_event(&event(RunChange::Noted {
                step: 0,
                text,
                warn: false,
                is_output: false,
                topic: None,
            }))
            .unwrap();
    };

    note(format!("password={} and Authorization: Bearer {}", PLANTED[0], PLANTED[1]));
    note(format!("kubeadm join --token {}", PLANTED[2]));
    note(format!("-----BEGIN RSA PRIVATE KEY-----\n{}", PLANTED[3]));
    note(format!("https://ops:{}@host/x of cp-1", PLANTED[5]));

    let change = format!("run on the host of cp-1: AWS_ACCESS_KEY_ID={}", PLANTED[4]);
    journal.write(&JournalLine::Intent { at: Stamp(3000), step: 1, change, what: None }, true).unwrap();

    let bytes = JournalPacker::new(dir.path(), &"r1".into()).pack(usize::MAX).unwrap();
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::MultiGzDecoder::new(bytes.as_slice()), &mut text)
        .unwrap();

    for secret in PLANTED {
        assert!(std::fs::read_to_string(journal.path()).unwrap().contains(secret), "{secret} was planted");
        assert!(!text.contains(secret), "{secret}: {text}");
    }

    let local = read(journal.path()).unwrap();
    let remote = JournalCopy::unpack(&bytes, "sim", "x").unwrap();
    let remote = remote.record().unwrap();
    assert!(remote.is_imported() && !local.is_imported());

    let header = JournalHeader { origin: Origin::LOCAL, ..remote.header.clone() };
    assert_eq!((&header, remote.events.len()), (&local.header, local.events.len()));
    assert_eq!(remote.view.unwrap().steps, local.view.unwrap().steps);
}

#[test]
fn pack_drops_timeline_before_failing_on_size() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    for number in 0..2000_u32 {
        let text = format!("{:x}", number.wrapping_mul(2_654_435_761));
        journal
            .write_event(&event(RunChange::Noted {
                step: 0,
                text,
                warn: false,
                is_output: false,
                topic: None,
            }))
            .unwrap();
    }

    let mut packer = JournalPacker::new(dir.path(), &"r1".into());
    let all = packer.pack(usize::MAX).unwrap();
    let bytes = packer.pack(all.len() / 2).unwrap();
    let record = JournalCopy::unpack(&bytes, "sim", "x").unwrap().record().unwrap();
    assert!(record.view.unwrap().has_completed(StepKind::Cordon));
    assert_eq!(record.events.len(), 3);
    assert!(packer.pack(10).unwrap_err().message.contains("too large"));
}

#[test]
fn install_replaces_journal_only_if_copy_is_ahead() {
    let ann = tempfile::tempdir().unwrap();
    let bob = tempfile::tempdir().unwrap();
    drop(started_journal(ann.path()));

    let pack = |dir: &Path| JournalPacker::new(dir, &"r1".into()).pack(usize::MAX).unwrap();
    let copy = |dir: &Path, context| JournalCopy::unpack(&pack(dir), context, "x").unwrap();
    let path = copy(ann.path(), "prod").install(bob.path()).unwrap();
    let (journal, record) = Journal::reopen(&path).unwrap();
    assert_eq!((record.header.context.as_str(), record.events.len()), ("prod", 3));

    journal
        .write(&JournalLine::Header(JournalHeader { holder: "bob@laptop".into(), ..header("r1") }), true)
        .unwrap();
    drop(journal);
    // Bob's journal is ahead of Ann's, so only his replaces the other.
    assert_eq!(read(&copy(ann.path(), "prod").install(bob.path()).unwrap()).unwrap().later_headers.len(), 1);

    let path = copy(bob.path(), "sim").install(ann.path()).unwrap();
    assert_eq!(read(&path).unwrap().last_header().holder, "bob@laptop");
    assert_eq!(std::fs::read_dir(directory(ann.path())).unwrap().count(), 2, "the old one is also kept");
}

#[derive(Default)]
struct FakeDisk {
    bytes: Vec<u8>,
    capacity: usize,
    can_truncate: bool,
    can_flush: bool,
}

impl Disk for FakeDisk {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        let fits = bytes.len().min(self.capacity - self.bytes.len());
        self.bytes.extend_from_slice(&bytes[..fits]);
        if fits == bytes.len() { Ok(()) } else { Err(std::io::ErrorKind::StorageFull.into()) }
    }

    fn truncate_to(&mut self, length: u64) -> std::io::Result<()> {
        if !self.can_truncate {
            return Err(std::io::ErrorKind::Other.into());
        }
        self.bytes.truncate(usize::try_from(length).unwrap());
        Ok(())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        if self.can_flush { Ok(()) } else { Err(std::io::ErrorKind::Other.into()) }
    }
}

#[test]
fn full_disk_leaves_only_complete_lines() {
    let mut writer =
        LineWriter::new(FakeDisk { capacity: 9, can_truncate: true, can_flush: true, ..FakeDisk::default() });
    writer.write(b"one\n", true).unwrap();
    assert!(writer.write(b"second\n", true).is_err());
    assert_eq!(writer.disk.bytes, b"one\n");
    writer.disk.capacity = 100;
    writer.write(b"third\n", true).unwrap();
    assert_eq!(writer.disk.bytes, b"one\nthird\n");
}

#[test]
fn refuses_writes_after_failed_truncate_or_flush() {
    let mut writer = LineWriter::new(FakeDisk { capacity: 2, can_flush: true, ..FakeDisk::default() });
    assert!(writer.write(b"one\n", true).is_err());
    writer.disk.capacity = 100;
    assert!(writer.write(b"two\n", false).is_err());
    assert_eq!(writer.disk.bytes, b"on");
    let mut writer = LineWriter::new(FakeDisk { capacity: 100, can_truncate: true, ..FakeDisk::default() });
    assert!(writer.write(b"one\n", true).is_err());
    assert!(writer.write(b"two\n", false).is_err(), "the state on disk is unknown");
}

#[test]
fn writes_buffered_lines_first() {
    let mut writer =
        LineWriter::new(FakeDisk { capacity: 6, can_truncate: true, can_flush: true, ..FakeDisk::default() });
    writer.write(b"one\n", true).unwrap();
    assert!(writer.write(b"happened\n", false).is_err());
    writer.buffer(b"happened\n".to_vec());
    // This line would fit, but the buffered line before it does not.
    assert!(writer.write(b"2\n", true).is_err());
    assert_eq!(writer.disk.bytes, b"one\n");
    writer.disk.capacity = 100;
    writer.write(b"next\n", true).unwrap();
    assert_eq!(writer.disk.bytes, b"one\nhappened\nnext\n");
}

#[test]
fn reopen_truncates_torn_line_and_is_exclusive() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    let path = journal.path().to_owned();
    let refused = Journal::reopen(&path).unwrap_err();
    assert!(refused.message.contains("active in another process (ann@desk, PID 1)"), "{refused}");

    drop(journal);
    let complete = std::fs::read(&path).unwrap();
    std::fs::write(&path, [complete.as_slice(), b"{\"line\":\"resu"].concat()).unwrap();

    let (journal, record) = Journal::reopen(&path).unwrap();
    assert!(record.is_torn && !record.is_alive);
    assert_eq!(std::fs::read(&path).unwrap(), complete, "the partial line is removed");
    journal.write(&JournalLine::Header(JournalHeader { pid: 2, ..header("r1") }), true).unwrap();
    assert!(Journal::reopen(&path).is_err(), "at most one process");

    drop(journal);
    let record = read(&path).unwrap();
    assert_eq!((record.header.pid, record.last_header().pid, record.is_torn), (1, 2, false));
}

#[test]
fn explains_empty_and_invalid_journals() {
    let dir = tempfile::tempdir().unwrap();
    let error_for = |text: &[u8]| {
        let path = dir.path().join("x.jsonl");
        std::fs::write(&path, text).unwrap();
        read(&path).unwrap_err().message
    };
    assert!(error_for(b"").contains("the journal is empty"));
    assert!(error_for(b"{\"line\":\"head").contains("first line is truncated"));
    assert!(error_for(b"hello\n").contains("not a pitstop journal"));
    let newer = error_for(b"{\"line\":\"header\",\"version\":99,\"what\":1}\n");
    assert!(newer.contains("newer pitstop (format 99"), "{newer}");
}

#[test]
fn closed_journal_is_not_alive_although_a_child_process_has_its_descriptor() {
    let dir = tempfile::tempdir().unwrap();
    let journal = started_journal(dir.path());
    let path = journal.path().to_owned();
    let _inherited = journal.writer.lock().disk.try_clone().unwrap();
    drop(journal);
    assert!(!read(&path).unwrap().is_alive);
}

#[test]
fn line_that_cannot_be_written_is_reported_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("read-only.jsonl");
    std::fs::write(&path, "").unwrap();
    let journal = Journal { writer: Mutex::new(LineWriter::new(File::open(&path).unwrap())), path };
    let line = JournalLine::Intent { at: Stamp(0), step: 0, change: "cordon".to_owned(), what: None };
    assert!(journal.write_or_buffer(&line, true).is_err());
    assert_eq!(journal.writer.lock().pending.len(), 1);
}
