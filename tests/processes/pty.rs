//! Tests the real binary in a pseudoterminal.

use pitstop_testkit::steps::REBOOT_ACTIONS;
use pitstop_testkit::terminal::Terminal;
use portable_pty::{CommandBuilder, PtySize, native_pty_system};
use std::cell::Cell;
use std::io::Read;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

fn temp_home() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

#[test]
fn reboots_control_plane_node_from_keyboard() {
    let home = temp_home();
    let mut terminal = Terminal::start(home.path(), 120, 40, &["demo", "--speed", "20"]);
    for expected in ["3/3, can lose 1", "cp-1", "worker-3", "data/postgres", "keys to try"] {
        terminal.wait_for_text(expected);
    }
    assert!(terminal.is_alternate_screen());

    terminal.send_keys("R");
    terminal.wait_for_armed_dialog("Enter start");
    terminal.send_keys("cp-1\r");

    for button in REBOOT_ACTIONS {
        terminal.wait_for_armed_dialog(button);
        terminal.send_keys(&button[..1]);
    }
    terminal.wait_for_text("reboot done in");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
    assert!(!terminal.is_alternate_screen());

    let snapshots = home.path().join("state/pitstop/demo/snapshots");
    let files = std::fs::read_dir(&snapshots).expect("the directory of snapshots");
    assert!(files.flatten().any(|file| file.path().extension().is_some_and(|kind| kind == "db")));
}

#[test]
fn command_line_reboot_takes_five_confirmations() {
    let served = pitstop_testkit::served::ServedCluster::start("default");
    let [kubeconfig, config] =
        ["kubeconfig", "config.toml"].map(|name| served.sim_dir().join(name).display().to_string());
    let args = ["--kubeconfig", &kubeconfig, "--config", &config, "reboot", "cp-2"];
    let mut terminal = Terminal::start(served.home(), 120, 200, &args);
    terminal.wait_for_text("cp-2 to ");
    // The second line is typed ahead and must not confirm the snapshot.
    terminal.send_keys("cp-2\ry\r");

    for question in ["Take an etcd snapshot?", "Cordon cp-2?", "Drain cp-2?"] {
        terminal.wait_for_text(question);
        terminal.send_keys("y\r");
    }

    terminal.wait_for_text("Reboot cp-2 now?");
    terminal.send_keys("y\r");
    terminal.wait_until("y is refused", |screen| screen.matches("Reboot cp-2 now?").count() == 2);
    terminal.send_keys("reboot\r");
    terminal.wait_for_text("Uncordon cp-2?");
    terminal.send_keys("y\r");
    assert_eq!(terminal.wait_for_exit(), 0);
}

#[test]
fn missing_kubeconfig_is_shown_without_exiting() {
    let home = temp_home();
    let mut terminal = Terminal::start(home.path(), 100, 30, &["--kubeconfig", "/nonexistent"]);
    terminal.wait_for_text("could not read the kubeconfig /nonexistent");
    terminal.send_keys("?");
    terminal.wait_for_text("Keys that apply now");
    terminal.send_keys("q");
    terminal.wait_until_gone("Keys that apply now");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
    assert!(!terminal.is_alternate_screen());
}

#[test]
fn shows_address_of_unreachable_server() {
    let home = temp_home();
    let config = home.path().join("kubeconfig");
    // Nothing listens on the loopback interface's discard port.
    let text = "apiVersion: v1\nkind: Config\ncurrent-context: lab\n\
        clusters: [{name: lab, cluster: {server: 'https://127.0.0.1:9'}}]\n\
        users: [{name: me, user: {token: t}}]\n\
        contexts: [{name: lab, context: {cluster: lab, user: me}}]\n";
    std::fs::write(&config, text).expect("a kubeconfig");

    let mut terminal =
        Terminal::start(home.path(), 120, 40, &["--kubeconfig", &config.display().to_string()]);
    terminal.wait_for_text("127.0.0.1:9");
    terminal.wait_for_text("lab");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
}

#[test]
fn redraws_on_resize_and_restores_terminal_on_sighup() {
    let home = temp_home();
    let mut terminal = Terminal::start(home.path(), 200, 60, &["demo", "--speed", "20"]);
    terminal.wait_for_text("worker-3");
    terminal.resize(80, 24);
    terminal.wait_until("the smaller screen is drawn", |screen| {
        screen.contains("worker-3") && screen.lines().count() <= 24
    });
    terminal.resize(50, 10);
    terminal.wait_for_text("50x10");
    terminal.signal("HUP");
    assert_eq!(terminal.wait_for_exit(), 0);
    assert!(!terminal.is_alternate_screen());
}

#[test]
fn fails_without_terminal() {
    let home = temp_home();
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_pitstop"))
        .env("HOME", home.path())
        .env("XDG_STATE_HOME", home.path())
        .stdin(std::process::Stdio::null())
        .output()
        .expect("the program runs");
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty(), "no escape sequences into a pipe");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("not a terminal"), "{stderr}");
}

#[test]
fn node_shell_suspends_and_restores_console() {
    let home = temp_home();
    let mut terminal = Terminal::start(home.path(), 120, 40, &["demo", "--speed", "20"]);
    terminal.wait_for_text("worker-2");
    terminal.send_keys("x");
    terminal.wait_for_text("This simulated host");
    terminal.wait_for_text("Press Enter to return to pitstop");
    assert!(!terminal.is_alternate_screen(), "the terminal is the shell's");

    terminal.send_keys("\r");
    terminal.wait_for_text("could not open a shell on cp-1");
    assert!(terminal.is_alternate_screen());

    terminal.send_keys("jc");
    terminal.wait_for_text("copied cp-2");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
}

#[test]
fn mouse_selects_row_and_capture_is_released_on_exit() {
    let home = temp_home();
    let mut terminal = Terminal::start(home.path(), 120, 40, &["demo", "--speed", "20"]);
    let line = Cell::new(0);
    terminal.wait_until("worker-2 is drawn", |screen| {
        let index = screen.lines().position(|line| line.contains("worker-2") && line.contains("Ready"));
        line.set(index.map_or(0, |index| index + 1));
        index.is_some()
    });
    terminal.send_keys(&format!("\x1b[<0;6;{}M", line.get()));
    terminal.send_keys("c");
    terminal.wait_for_text("copied worker-2");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);

    let sent = String::from_utf8_lossy(&terminal.raw_output()).into_owned();
    assert!(sent.contains("\x1b[?1000h") && sent.contains("\x1b[?1006h"));
    assert!(sent.rfind("\x1b[?1000l") > sent.rfind("\x1b[?1000h"), "mouse capture is released");

    let mut terminal = Terminal::start(home.path(), 80, 24, &["--no-mouse", "demo", "--speed", "20"]);
    terminal.wait_for_text("worker-2");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
    assert!(!String::from_utf8_lossy(&terminal.raw_output()).contains("\x1b[?1000h"));
}

#[test]
fn exits_on_sigterm_when_terminal_is_blocked() {
    let home = temp_home();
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
    let mut read = Vec::new();
    let mut byte = [0];
    while !read.ends_with(b"\x1b[?2026h") {
        reader.read_exact(&mut byte).expect("it writes");
        read.extend_from_slice(&byte);
    }

    let pid = child.process_id().expect("a process").to_string();
    assert!(Command::new("kill").args(["-s", "TERM", &pid]).status().expect("kill").success());
    let (sender, receiver) = mpsc::channel();
    let mut killer = child.clone_killer();
    std::thread::spawn(move || sender.send(child.wait().is_ok()));

    let exited = receiver.recv_timeout(Duration::from_mins(1));
    drop(killer.kill());
    assert_eq!(exited, Ok(true), "it hangs on its terminal");
}

#[test]
fn copy_reaches_the_terminal_through_tmux() {
    pitstop_testkit::require!("tmux");
    let home = temp_home();
    let binary = pitstop_testkit::served::binary().display().to_string();
    let search = ("PATH".to_owned(), std::env::var("PATH").expect("a PATH"));
    // The server ends with its client, also if the test fails.
    let args = ["-S", "socket", "-f", "/dev/null", "new", &binary, "demo", ";", "set", "destroy-unattached"];
    let mut terminal = Terminal::start_program("tmux".as_ref(), home.path(), 120, 40, &args, &[search]);

    terminal.wait_for_text("worker-2");
    terminal.send_keys("c");
    terminal.wait_for_text("copied cp-1");
    terminal.send_keys("q");
    terminal.wait_for_exit();

    assert!(String::from_utf8_lossy(&terminal.raw_output()).contains(";Y3AtMQ=="), "cp-1 in base64");
}
