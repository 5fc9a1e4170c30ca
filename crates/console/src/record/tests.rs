//! Tests that recordings replay exactly and contain no secrets.

use super::{Recorder, Recording};
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::samples::{self, NOW};
use crate::update::msg::Msg;
use crate::update::update;
use pitstop_domain::{Delta, FailureKind, Generation, Observation, SshPrompt, Stamp, UnknownHost};

/// A console model with a recorder attached.
struct Harness {
    model: Model,
    recorder: Recorder,
}

impl Harness {
    fn new() -> Self {
        let model = samples::model();
        Self { recorder: Recorder::new(&model), model }
    }

    fn send(&mut self, msg: Msg) {
        self.recorder.record(&self.model, &msg, self.model.now);
        update(&mut self.model, msg);
    }

    fn press(&mut self, key: Key) {
        let at = Stamp(self.model.now.0 + 400);
        self.send(Msg::Key(key, at));
    }

    fn type_text(&mut self, text: &str) {
        text.chars().for_each(|ch| self.press(Key::char(ch)));
    }

    fn serialize(&self) -> String {
        self.recorder.recording().unwrap().to_json_lines(NOW).unwrap()
    }
}

fn replay(text: &str) -> Model {
    let (_, recording) = Recording::parse(text).unwrap();
    let mut model = recording.start.clone();
    for event in &recording.events {
        let msg = event.to_message(&model);
        update(&mut model, msg);
    }
    model
}

#[test]
fn replay_reproduces_model() {
    let mut harness = Harness::new();
    harness.type_text("j/cp-");
    harness.press(Key::new(Code::Enter));
    harness.send(Msg::Resize(80, 24));
    harness.send(Msg::Observed(
        Generation(1),
        Observation::Event(samples::log_line("warn", "cp-1", "a warning")),
    ));

    harness.send(Msg::Observed(
        Generation(1),
        Observation::Pods(vec![Delta::Upsert(samples::pod("team-b", "web", 4, "cp-1").into())]),
    ));
    harness.type_text("4k3s1gR");
    assert!(matches!(harness.model.dialog(), Some(Dialog::Confirm(_))), "the reboot dialog is open");

    harness.type_text("cp-");
    assert_eq!(replay(&harness.serialize()), harness.model, "in the middle of a typed name");
    harness.type_text("1");
    harness.press(Key::new(Code::Enter));
    assert_eq!(harness.model.starting.len(), 1, "the name was right");

    harness.type_text(":theme mono");
    harness.press(Key::new(Code::Enter));
    harness.send(Msg::Tick(Stamp(harness.model.now.0 + 60_000)));
    harness.type_text("?jj");
    assert_eq!(replay(&harness.serialize()), harness.model);
}

#[test]
fn replay_stays_exact_after_dropping_old_segment() {
    let mut harness = Harness::new();
    for number in 0..3 * super::MAX_SEGMENT_MESSAGES {
        let line = samples::log_line("info", "cp-2", &format!("line {number}"));
        harness.send(Msg::Log(line));
    }
    let recording = harness.recorder.recording().unwrap();
    assert!(recording.events.len() <= 2 * super::MAX_SEGMENT_MESSAGES, "{}", recording.events.len());
    assert_ne!(recording.start, samples::model());
    assert_eq!(replay(&harness.serialize()), harness.model);
}

#[test]
fn wrong_confirmation_stays_wrong_on_replay() {
    let mut harness = Harness::new();
    harness.type_text("R");
    harness.type_text("swordfish");
    harness.press(Key::new(Code::Enter));
    let model = replay(&harness.serialize());
    let Some(Dialog::Confirm(confirm)) = model.dialog() else { panic!("expected a confirmation dialog") };
    assert_eq!(confirm.prompt.typed.as_str(), "•••••••••");
    assert!(model.starting.is_empty());
}

const SECRETS: [(&str, &str); 10] = [
    ("password", "hunter2-in-an-event"),
    ("token", "eyJhbGciOiJSUzI1NiIs.eyJpc3MiOiJrdWJl.c2lnbmF0dXJl"),
    ("key", "MIIEowIBAAKCAQEAxyz"),
    ("certificate", "MIIDdTCCAl2gAwIBAgILBAAAAAABFUtaw5QwDQ"),
    ("label", "label-value-hunter3"),
    ("pasted", "pasted-hunter4"),
    ("typed", "typedhunter5"),
    ("line", "linehunter6"),
    ("filter", "filterhunter7"),
    ("join", "abcdef.0123456789abcdef"),
];

#[test]
fn recording_contains_no_secrets() {
    let secret_for = |name: &str| SECRETS.iter().find(|(known, _)| *known == name).unwrap().1;
    let mut harness = Harness::new();
    let texts = [
        format!("login failed: password={}", secret_for("password")),
        format!("Authorization: Bearer {}", secret_for("token")),
        format!("-----BEGIN RSA PRIVATE KEY----- {} -----END RSA PRIVATE KEY-----", secret_for("key")),
        format!("x509: -----BEGIN CERTIFICATE----- {}", secret_for("certificate")),
        format!("kubeadm join 10.0.0.1:6443 --token {}", secret_for("join")),
    ];

    for text in texts {
        harness.send(Msg::Log(samples::log_line("info", "cp-1", &text)));
        harness
            .send(Msg::Observed(Generation(1), Observation::Event(samples::log_line("warn", "cp-1", &text))));
    }

    let mut node = samples::node("cp-1");
    node.labels.insert("ops/db-password".to_owned(), secret_for("label").to_owned());
    harness.send(Msg::Observed(Generation(1), Observation::Nodes(Delta::Upsert(node))));
    harness.type_text("R");
    harness.send(Msg::Paste(secret_for("pasted").to_owned()));
    harness.type_text(secret_for("typed"));
    harness.press(Key::new(Code::Esc));
    harness.type_text(":");

    harness.send(Msg::Paste(secret_for("pasted").to_owned()));
    harness.type_text(secret_for("line"));
    harness.press(Key::new(Code::Enter));
    harness.press(Key::new(Code::Esc));
    harness.type_text("/");
    harness.type_text(secret_for("filter"));
    harness.send(Msg::Paste(secret_for("pasted").to_owned()));

    // A later segment's initial model contains the same secrets.
    let mut later = Harness { recorder: Recorder::new(&harness.model), model: harness.model.clone() };
    later.send(Msg::Tick(NOW));
    for (source, text) in [("messages", harness.serialize()), ("state", later.serialize())] {
        for (name, secret) in SECRETS {
            assert!(!text.contains(secret), "{name} in the {source}");
        }
    }

    let typed: String = harness
        .serialize()
        .lines()
        .filter_map(|line| {
            let value: serde_json::Value = serde_json::from_str(line).unwrap();
            let key = &value["what"]["msg"]["key"][0]["code"]["char"];
            key.as_str().map(str::to_owned)
        })
        .collect();

    for (name, secret) in SECRETS {
        assert!(!typed.contains(secret), "{name} key by key: {typed}");
    }
    assert!(typed.contains('•'), "{typed}");
}

#[test]
fn rejects_unsupported_and_truncated_files() {
    let text = Harness::new().serialize();
    let parse_error = |text: &str| Recording::parse(text).unwrap_err();
    let newer = parse_error(&text.replacen("\"pitstop_recording\":1", "\"pitstop_recording\":2", 1));
    assert_eq!(newer.kind, FailureKind::Local);

    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        newer.message,
        format!("recorded by pitstop {version} (format 2), but this is pitstop {version} (format 1)")
    );

    let other = text.replacen(&format!("\"program\":\"{version}\""), "\"program\":\"9.9.9\"", 1);
    assert_eq!(
        Recording::parse(&other).unwrap().0.program,
        "9.9.9",
        "the format decides, not the program's version"
    );
    assert!(parse_error("hello").message.contains("not a pitstop recording"));
    assert!(parse_error("").message.contains("not a pitstop recording"));

    let header = text.lines().next().unwrap();
    assert!(parse_error(header).message.contains("truncated"), "{header}");
    let mut harness = Harness::new();
    harness.type_text("jj");

    let complete = harness.serialize();
    let lines: Vec<&str> = complete.lines().collect();
    assert!(parse_error(&lines[..lines.len() - 1].join("\n")).message.contains("truncated"));
    let truncated = &complete[..complete.len() - 5];
    assert!(parse_error(truncated).message.starts_with("line 4"), "{}", parse_error(truncated));
}

/// The same key opens this dialog and the prompt for a passphrase, so a user can confuse them.
#[test]
fn host_key_dialog_records_only_the_expected_name() {
    let host = UnknownHost {
        node: Some("cp-1".into()),
        name: "10.0.0.9".into(),
        key: "ssh-ed25519 AAAA".into(),
        algorithm: "ssh-ed25519".into(),
        fingerprint: "SHA256:abc".into(),
        file: "/state/known_hosts".into(),
    };
    let mut harness = Harness::new();
    harness.send(Msg::SshPrompts(harness.model.known.generation, vec![SshPrompt::HostKey(host)]));
    harness.type_text("acp-");
    assert!(matches!(harness.model.dialog(), Some(Dialog::HostKey(_))));
    assert_eq!(replay(&harness.serialize()), harness.model);

    harness.type_text("hunter2");
    let typed = |model: Model| model.dialog().unwrap().prompt().unwrap().typed.clone();
    assert_eq!(typed(replay(&harness.serialize())).as_str(), "cp-•••••••");
    harness.recorder = Recorder::new(&harness.model);
    assert!(!harness.serialize().contains("hunter2"), "the initial model is masked too");
}
