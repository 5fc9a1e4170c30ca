//! Tests the real binary in a pseudoterminal.

use crate::steps::STEPS;
use crate::terminal::Terminal;
use portable_pty::{CommandBuilder, PtySize, native_pty_system};
use std::cell::Cell;
use std::io::Read;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

fn home() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

#[test]
fn a_control_plane_is_rebooted_by_keys() {
    let home = home();
    let mut terminal = Terminal::start(home.path(), 120, 40, &["demo", "--speed", "20"]);
    for filled in ["3/3, can lose 1", "cp-1", "worker-3", "data/postgres", "context pitstop-sim"] {
        terminal.see(filled);
    }
    assert!(terminal.is_alternate());
    terminal.keys("R");
    terminal.see_armed("Enter start");
    terminal.keys("cp-1\r");
    for (name, changes) in STEPS {
        terminal.see(&format!("next step is {name}   "));
        terminal.keys("N");
        if changes {
            terminal.see_armed("y run");
            terminal.keys("y");
        }
        terminal.gone(&format!("next step is {name}   "));
    }
    terminal.see("reboot done in");
    terminal.keys("q");
    assert_eq!(terminal.end(), 0);
    assert!(!terminal.is_alternate());
    let snapshots = home.path().join("state/pitstop/demo/snapshots");
    let files = std::fs::read_dir(&snapshots).expect("the directory of snapshots");
    assert!(files.flatten().any(|file| file.path().extension().is_some_and(|kind| kind == "db")));
}

#[test]
fn a_missing_kubeconfig_is_shown_and_the_console_stays() {
    let home = home();
    let mut terminal = Terminal::start(home.path(), 100, 30, &["--kubeconfig", "/nonexistent"]);
    terminal.see("could not read the kubeconfig /nonexistent");
    terminal.keys("?");
    terminal.see("Here and now");
    terminal.keys("q");
    terminal.gone("Here and now");
    terminal.keys("q");
    assert_eq!(terminal.end(), 0);
    assert!(!terminal.is_alternate());
}

#[test]
fn a_server_that_is_not_there_is_named() {
    let home = home();
    let config = home.path().join("kubeconfig");
    // Nothing listens on the loopback interface's discard port.
    let text = "apiVersion: v1\nkind: Config\ncurrent-context: lab\n\
        clusters: [{name: lab, cluster: {server: 'https://127.0.0.1:9'}}]\n\
        users: [{name: me, user: {token: t}}]\n\
        contexts: [{name: lab, context: {cluster: lab, user: me}}]\n";
    std::fs::write(&config, text).expect("a kubeconfig");
    let mut terminal =
        Terminal::start(home.path(), 120, 40, &["--kubeconfig", &config.display().to_string()]);
    terminal.see("127.0.0.1:9");
    terminal.see("lab");
    terminal.keys("q");
    assert_eq!(terminal.end(), 0);
}

#[test]
fn every_size_is_drawn_and_a_signal_gives_the_terminal_back() {
    let home = home();
    let mut terminal = Terminal::start(home.path(), 200, 60, &["demo", "--speed", "20"]);
    terminal.see("worker-3");
    terminal.resize(80, 24);
    terminal.until("the smaller screen is drawn", |screen| {
        screen.contains("worker-3") && screen.lines().count() <= 24
    });
    terminal.resize(50, 10);
    terminal.see("50x10");
    terminal.signal("HUP");
    assert_eq!(terminal.end(), 0);
    assert!(!terminal.is_alternate());
}

#[test]
fn without_a_terminal_it_says_so() {
    let home = home();
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_pitstop"))
        .env("HOME", home.path())
        .env("XDG_STATE_HOME", home.path())
        .stdin(std::process::Stdio::null())
        .output()
        .expect("the program runs");
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty(), "no escape sequences into a pipe");
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(words.contains("not a terminal"), "{words}");
}

#[test]
fn a_shell_on_a_node_has_the_terminal_and_the_console_comes_back() {
    let home = home();
    let mut terminal = Terminal::start(home.path(), 120, 40, &["demo", "--speed", "20"]);
    terminal.see("worker-2");
    terminal.keys("x");
    terminal.see("This host is simulated");
    terminal.see("[Enter: back to pitstop]");
    assert!(!terminal.is_alternate(), "the terminal is the shell's");
    terminal.keys("\r");
    terminal.see("no shell on cp-1");
    assert!(terminal.is_alternate());
    terminal.keys("jy");
    terminal.see("copied cp-2");
    terminal.keys("q");
    assert_eq!(terminal.end(), 0);
}

#[test]
fn the_mouse_selects_a_row_and_is_given_back() {
    let home = home();
    let mut terminal = Terminal::start(home.path(), 120, 40, &["demo", "--speed", "20"]);
    let line = Cell::new(0);
    terminal.until("worker-2 is drawn", |screen| {
        let at = screen.lines().position(|line| line.contains("worker-2") && line.contains("Ready"));
        line.set(at.map_or(0, |at| at + 1));
        at.is_some()
    });
    terminal.keys(&format!("\x1b[<0;6;{}M", line.get()));
    terminal.keys("y");
    terminal.see("copied worker-2");
    terminal.keys("q");
    assert_eq!(terminal.end(), 0);
    let sent = String::from_utf8_lossy(&terminal.bytes()).into_owned();
    assert!(sent.contains("\x1b[?1000h") && sent.contains("\x1b[?1006h"));
    assert!(sent.rfind("\x1b[?1000l") > sent.rfind("\x1b[?1000h"), "given back");
    let mut terminal = Terminal::start(home.path(), 80, 24, &["--no-mouse", "demo", "--speed", "20"]);
    terminal.see("worker-2");
    terminal.keys("q");
    assert_eq!(terminal.end(), 0);
    assert!(!String::from_utf8_lossy(&terminal.bytes()).contains("\x1b[?1000h"));
}

#[test]
fn a_console_ends_when_its_terminal_takes_nothing_any_more() {
    let home = home();
    let size = PtySize { rows: 60, cols: 200, pixel_width: 0, pixel_height: 0 };
    let pair = native_pty_system().openpty(size).expect("a pty");
    let mut command = CommandBuilder::new(env!("CARGO_BIN_EXE_pitstop"));
    command.args(["demo", "--speed", "20"]);
    command.env_clear();
    for (name, value) in [("TERM", "xterm-256color"), ("LANG", "C.UTF-8"), ("PATH", "/usr/bin:/bin")] {
        command.env(name, value);
    }
    command.env("HOME", home.path());
    command.env("XDG_STATE_HOME", home.path().join("state"));
    let mut child = pair.slave.spawn_command(command).expect("the program starts");
    drop(pair.slave);
    // Read up to the first frame, then stop reading.
    let mut reader = pair.master.try_clone_reader().expect("a reader");
    let (mut read, mut byte) = (Vec::new(), [0]);
    while !read.ends_with(b"\x1b[?2026h") {
        reader.read_exact(&mut byte).expect("it writes");
        read.extend_from_slice(&byte);
    }
    let pid = child.process_id().expect("a process").to_string();
    assert!(Command::new("kill").args(["-s", "TERM", &pid]).status().expect("kill").success());
    let (ended, end) = mpsc::channel();
    let mut killer = child.clone_killer();
    std::thread::spawn(move || ended.send(child.wait().is_ok()));
    let is_over = end.recv_timeout(Duration::from_mins(1));
    drop(killer.kill());
    assert_eq!(is_over, Ok(true), "it hangs on its terminal");
}
