//! The panic hook of every command. It restores the terminal, logs the location, and prints the version and
//! how to resume.

use crate::commands::runner::observe;
use crate::domain::base::secret::redact;
use crate::domain::{Failure, FailureKind};
use crate::output::{json_log, print_error_json, print_notice};
use crate::tui::terminal::{self, Screen};
use color_eyre::config::{HookBuilder, PanicHook, Theme};
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};

const VERSION: &str = env!("PITSTOP_VERSION");

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Installs the hook for the whole process.
pub fn install() {
    // Reports are pasted into tickets, where colors are noise.
    let (hook, _) = HookBuilder::default().theme(Theme::new()).into_hooks();
    std::panic::set_hook(Box::new(move |info| report(&hook, info)));
}

/// Makes the hook print a JSON error, as every other error of a command with `-o json` is.
pub fn use_json() {
    IS_JSON.store(true, Ordering::Relaxed);
}

fn report(hook: &PanicHook, info: &PanicHookInfo<'_>) {
    // The message may quote any value.
    let message = redact(info.payload_as_str().unwrap_or("no message"));
    let location = info.location().map_or_else(|| "an unknown location".to_owned(), ToString::to_string);
    tracing::error!(version = VERSION, "panicked at {location}: {message}");

    match terminal::screen() {
        // The console keeps running, and shows the failure of the task itself.
        Screen::OfOtherThread => return,
        Screen::OfThisThread => terminal::restore(),
        Screen::Closed => {}
    }

    let list = crate::cmd!("pitstop runs list");
    let resume = crate::cmd!("pitstop runs resume ID");
    let advice = format!("if a run was in progress, find it with {list} and continue it with {resume}");
    let failure =
        Failure::new(FailureKind::Unexpected, format!("internal error in pitstop (version {VERSION})"))
            .with_cause(format!("panicked at {location}: {message}"))
            .with_hint(&advice);

    if json_log::is_enabled() {
        observe::report_failure(&failure);
    } else if IS_JSON.load(Ordering::Relaxed) {
        print_error_json(&failure);
    } else {
        let report: Vec<String> = hook.panic_report(info).to_string().lines().map(redact).collect();
        print_notice(&format!(
            "{}\n\nThis is a bug in pitstop (version {VERSION}); {advice}",
            report.join("\n")
        ));
    }
}
