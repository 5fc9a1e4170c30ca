//! Tests for SSH prompts and host probe results.

use super::{enter, press, type_keys};
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::samples;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::cluster::host::{RebootNeed, RebootRequirement};
use pitstop_domain::{ConfirmLevel, Failure, FailureKind, SshPrompt, UnknownHost};

fn unknown_host(node: Option<&str>) -> UnknownHost {
    UnknownHost {
        node: node.map(Into::into),
        name: "10.0.0.9".into(),
        key: "ssh-ed25519 AAAA".into(),
        algorithm: "ssh-ed25519".into(),
        fingerprint: "SHA256:abc".into(),
        file: "/state/known_hosts".into(),
    }
}

fn with_open_prompt(question: SshPrompt) -> Model {
    let mut model = samples::model();
    let generation = model.known.generation;
    update(&mut model, Msg::SshPrompts(generation, vec![question]));
    assert!(model.dialogs.is_empty(), "no dialog opens automatically");
    press(&mut model, Key::char('a'));
    model
}

#[test]
fn passphrase_never_enters_model() {
    let mut model = with_open_prompt(SshPrompt::Passphrase("/k".into()));
    assert!(enter(&mut model).is_empty(), "nothing typed");

    // Typed characters never reach `update`, and would be ignored if they did.
    type_keys(&mut model, "secret");
    update(&mut model, Msg::Masked(8));
    assert_eq!(enter(&mut model), [Effect::Unlock("/k".into())]);
    assert!(enter(&mut model).is_empty(), "it is being opened");

    let wrong = Failure::new(FailureKind::Unauthorized, "incorrect passphrase");
    update(&mut model, Msg::Unlocked("/k".into(), Err(wrong)));
    assert!(
        matches!(model.dialog(), Some(Dialog::Passphrase(dialog)) if dialog.notice.is_some() && dialog.dots == 0)
    );

    let effects = update(&mut model, Msg::Unlocked("/k".into(), Ok(())));
    assert!(model.dialogs.is_empty() && effects.iter().all(|effect| matches!(effect, Effect::Probe(_))));
    assert_eq!(effects.len(), model.known.cluster.nodes.len(), "unreachable hosts are queried again");
    let json = serde_json::to_string(&model).expect("plain data");
    assert!(!json.contains("secret"));
}

#[test]
fn host_key_confirmation_level_depends_on_node() {
    for (node, level) in [
        (Some("worker-1"), ConfirmLevel::Key),
        (Some("cp-1"), ConfirmLevel::TypeName("cp-1".into())),
        (Some("nobody-knows"), ConfirmLevel::TypeName("nobody-knows".into())),
        (None, ConfirmLevel::TypeName("10.0.0.9".into())),
    ] {
        let host = unknown_host(node);
        let mut model = with_open_prompt(SshPrompt::HostKey(host.clone()));
        let Some(Dialog::HostKey(trust)) = model.dialog() else { panic!("no dialog") };
        assert_eq!(trust.level, level);
        assert!(press(&mut model, Key::new(Code::Enter)).is_empty() || level == ConfirmLevel::Key);

        let effects = match &level {
            // Enter canceled the dialog, so reopen it.
            ConfirmLevel::Key => {
                press(&mut model, Key::char('a'));
                press(&mut model, Key::char('y'))
            }
            ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name) => {
                type_keys(&mut model, name);
                enter(&mut model)
            }
        };
        assert_eq!(effects, [Effect::Trust(host)], "{node:?}");
        assert!(model.dialogs.is_empty());
    }
}

#[test]
fn does_not_trust_key_that_changed_during_prompt() {
    let mut model = with_open_prompt(SshPrompt::HostKey(unknown_host(Some("worker-1"))));
    let generation = model.known.generation;
    let other = UnknownHost { key: "ssh-ed25519 BBBB".into(), ..unknown_host(Some("worker-1")) };
    update(&mut model, Msg::SshPrompts(generation, vec![SshPrompt::HostKey(other)]));
    let later = pitstop_domain::base::time::Stamp(model.now.0 + 1000);
    update(&mut model, Msg::Tick(later));
    assert!(press(&mut model, Key::char('y')).is_empty());
}

#[test]
fn reboot_need_is_queried_on_demand_and_may_be_unknown() {
    let mut model = samples::model();
    assert!(model.known.reboot_needs.is_empty());
    press(&mut model, Key::char(' '));

    let effects = press(&mut model, Key::char('b'));
    let [Effect::CheckRebootNeeded(nodes)] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(nodes.len(), 1, "the marked one");

    let generation = model.known.generation;
    let at = model.now;
    let need = RebootNeed::new(at, RebootRequirement::Unknown("no response".into()));
    update(&mut model, Msg::RebootNeed(generation, nodes[0].clone(), need));
    assert!(model.known.pending_reboot_checks.is_empty());

    let facts = crate::pages::facts(&model, &crate::pages::state::Subject::Node(nodes[0].clone()));
    let fact = facts.iter().find(|fact| fact.label == "needs reboot").expect("a line");
    assert!(fact.text.starts_with("unknown") && fact.text.contains("no response"), "{}", fact.text);
}

#[test]
fn tracks_unreachable_time_per_host() {
    let mut model = samples::model();
    let generation = model.known.generation;
    let failure = Failure::new(FailureKind::Unreachable, "connection refused");
    let since = model.now;
    update(&mut model, Msg::HostUnreachable(generation, "cp-1".into(), failure.clone()));
    update(&mut model, Msg::Tick(pitstop_domain::base::time::Stamp(since.0 + 60_000)));
    update(&mut model, Msg::HostUnreachable(generation, "cp-1".into(), failure));
    assert_eq!(model.known.unreachable[&"cp-1".into()].since, since);
    assert!(!model.known.unreachable.contains_key(&"cp-2".into()));
}

#[test]
fn reboot_check_is_refused_without_ssh() {
    let mut model = samples::model();
    let disabled = pitstop_domain::Liveness::absent("disabled");
    model.known.sources.insert(pitstop_domain::Source::Ssh, disabled);
    assert!(type_keys(&mut model, "b").is_empty() && model.known.pending_reboot_checks.is_empty());
    assert!(model.flash.is_some_and(|flash| flash.text.contains("requires SSH")));
}
