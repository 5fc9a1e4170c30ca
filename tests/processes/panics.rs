//! The panic hook restores the terminal, logs the location, and prints the version and how to resume.

use pitstop::console::model::Setup;
use pitstop::tui::terminal::TerminalGuard;
use pitstop_testkit::terminal::Terminal;
use std::path::Path;

const TEST: &str = "panics::panic_is_reported_wherever_it_happens";
/// Makes [`TEST`] panic in the given situation, in a process of its own.
const SITUATION: &str = "PITSTOP_TEST_PANIC";

fn panic_in(situation: &str) {
    pitstop::panic::install();
    let home = std::env::var("HOME").expect("a home");
    let _log = pitstop::logging::init(&Path::new(&home).join("log"), "info").expect("a log");
    let _console =
        situation.starts_with("console").then(|| TerminalGuard::enter(&Setup::default()).expect("a tty"));

    let fail = || panic!("planted with password=hunter2");
    match situation {
        "console task" => assert!(std::thread::spawn(fail).join().is_err()),
        "json" => {
            pitstop::panic::use_json();
            fail();
        }
        _ => fail(),
    }
}

#[test]
fn panic_is_reported_wherever_it_happens() {
    if let Ok(situation) = std::env::var(SITUATION) {
        return panic_in(&situation);
    }

    for situation in ["command", "json", "console", "console task"] {
        let home = tempfile::tempdir().expect("a home");
        let program = std::env::current_exe().expect("a path");
        let args = [TEST, "--exact", "--nocapture"];
        let variables = [(SITUATION.into(), situation.into())];
        let mut terminal = Terminal::start_program(&program, home.path(), 200, 50, &args, &variables);
        let code = terminal.wait_for_exit();
        let output = String::from_utf8_lossy(&terminal.raw_output()).into_owned();

        let file = std::fs::read_dir(home.path().join("log")).expect("a log").next().expect("a file");
        let log = std::fs::read_to_string(file.expect("a file").path()).expect("text");
        assert!(log.contains("panicked at tests/processes/panics.rs:"), "{situation}: {log}");
        assert!(!log.contains("hunter2") && !output.contains("hunter2"), "{situation}: {log} {output}");
        assert!(!terminal.is_alternate_screen(), "{situation}");

        if situation == "console task" {
            assert!(code == 0 && !output.contains("planted"), "the console keeps running: {output}");
            continue;
        }

        // Whatever was printed on the alternate screen has vanished with it.
        let visible = output.split("\x1b[?1049l").last().expect("output");
        for text in ["planted", "panics.rs", env!("CARGO_PKG_VERSION"), "pitstop runs resume ID"] {
            assert!(code != 0 && visible.contains(text), "{situation}: no {text:?} in {visible}");
        }
        assert_eq!(visible.contains(r#"{"error":{"#), situation == "json", "{visible}");
    }
}
