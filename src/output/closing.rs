//! Formats the end of a plan or a refusal: the one command that would start the run.

use super::text::{width, wrap_command, wrap_labeled};
use crate::domain::Request;
use crate::domain::base::command::{Argument, render};
use crate::domain::base::secret::redact;
use crate::domain::run::summary::Consent;
use crate::engine::Settings;
use crate::engine::prepare::WayToStart;

/// Returns what to do next, or nothing if the request lacks nothing.
///
/// `arguments` are the user's own, so that the command keeps each safeguard. Without them, it has only the nodes.
pub(crate) fn lines(
    way: &WayToStart,
    request: &Request,
    arguments: &[String],
    has_limits: bool,
) -> Vec<String> {
    if way.consents.is_empty() {
        return Vec::new();
    }

    let has_reasons = way.consents.iter().any(|consent| matches!(consent, Consent::Accept { .. }));
    let run = if has_reasons { "replace each REASON and run" } else { "run" };
    let lead = if way.is_obstructed || has_limits {
        format!("resolve what stops the run first; then {run}:")
    } else if way.consents.contains(&Consent::NoDrain) {
        format!("no other node can run the pods; to reboot without evicting them, {run}:")
    } else if way.consents == [Consent::Surge] {
        "to start a successor first, which avoids the block, run:".to_owned()
    } else {
        format!("to accept that, {run}:")
    };

    [
        wrap_labeled("", &lead, width()),
        wrap_command("  ", &command(&way.consents, request, arguments), width()),
    ]
    .concat()
}

/// Returns the lines of configuration that would answer for the workloads with files of unknown content.
pub(crate) fn kept_answer_lines(way: &WayToStart, settings: &Settings) -> Vec<String> {
    if way.keepable.is_empty() {
        return Vec::new();
    }

    // A table of another name would replace the one in force, with all of its safeguards.
    let table = settings.service.table.as_ref().unwrap_or(&settings.context);
    let mut lines =
        wrap_labeled("", "if a workload's files may always go, add its line to the configuration:", width());
    lines.push(format!("  [cluster.{}.drain.accept]", toml::Value::from(table.as_str())));
    lines.extend(
        way.keepable.iter().map(|name| format!("  {} = \"REASON\"", toml::Value::from(name.as_str()))),
    );
    lines
}

fn command(consents: &[Consent], request: &Request, arguments: &[String]) -> String {
    let mut words: Vec<String> = arguments.iter().map(|word| redact(word)).collect();
    if words.is_empty() {
        words.push(request.kind.to_string());
        words.extend(request.nodes.iter().map(ToString::to_string));
    }

    // These take a value, and may be given only once.
    let replaced = [(Consent::Surge, "--surge="), (Consent::IgnoreDaemonSets, "--ignore-daemonsets=")];
    for (_, flag) in replaced.iter().filter(|(consent, _)| consents.contains(consent)) {
        words.retain(|word| !word.starts_with(flag));
    }

    let (flags, operands): (Vec<String>, Vec<String>) =
        words.into_iter().partition(|word| word.starts_with("--"));
    let own = flags.iter().map(crate::domain::base::command::quote);
    let flags: Vec<String> = own.chain(Consent::flags(consents)).collect();
    render("pitstop {} {}", &[Argument::list(operands), Argument::Options(flags.join(" "))])
}
