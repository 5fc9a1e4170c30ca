//! Tests for the policy that applies to the commands for a detached run.

use super::{emit, enter, type_keys, with_run};
use crate::model::Model;
use crate::update::msg::Effect;
use pitstop_domain::run::remote::Contact;
use pitstop_domain::{RunChange, RunCommand, StepKind};

fn with_detached_run() -> Model {
    let mut model = with_run(&[StepKind::Preflight, StepKind::Cordon]);
    emit(&mut model, RunChange::Contact { contact: Contact::Live });
    model
}

#[test]
fn read_only_console_sends_nothing() {
    let mut model = with_detached_run();
    model.setup.policy.read_only = true;
    assert!(type_keys(&mut model, "PNAX").is_empty() && model.dialogs.is_empty());
}

#[test]
fn protected_context_is_typed_once_before_any_command_but_a_pause() {
    let mut model = with_detached_run();
    model.setup.policy.context = "prod".to_owned();
    model.setup.policy.protected = vec!["prod".to_owned()];
    assert!(matches!(type_keys(&mut model, "P")[..], [Effect::Send { command: RunCommand::Pause, .. }]));
    assert!(type_keys(&mut model, "Npro").is_empty() && enter(&mut model).is_empty());
    type_keys(&mut model, "d");
    assert!(matches!(enter(&mut model)[..], [Effect::Send { command: RunCommand::Confirm(0), .. }]));
    assert!(matches!(type_keys(&mut model, "N")[..], [Effect::Send { .. }]));
}
