//! Tests for recording a console session against the simulated cluster and replaying it.

use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers};
use pitstop::tui::replay::{Playback, ReplayOptions, read, run_event_loop};
use pitstop_testkit::console::{self, ConsoleDriver, with_console};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Buffer;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use tokio_stream::wrappers::ReceiverStream;

/// Returns the path of the only recording under `dir`.
fn find_recording(dir: &std::path::Path) -> PathBuf {
    let files = std::fs::read_dir(dir.join("recordings")).expect("the directory of recordings");
    let mut files: Vec<PathBuf> = files.flatten().map(|file| file.path()).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    files.remove(0)
}

async fn advance_reboot_to_backup(driver: &mut ConsoleDriver) {
    driver.wait_for("can lose 1").await;
    driver.wait_for("cp-1").await;
    driver.type_line(":reboot cp-1").await;
    driver.wait_for_dialog("Enter start").await;
    driver.type_line("cp-1").await;
    driver.wait_for("Take an etcd snapshot?").await;
    driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
    driver.wait_until_gone("Take an etcd snapshot?").await;
}

fn lines(screen: &Buffer) -> Vec<String> {
    let row = |y: u16| (0..screen.area.width).map(|x| screen[(x, y)].symbol()).collect::<String>();
    (0..screen.area.height).map(row).collect()
}

#[test]
fn replay_reproduces_recorded_screen() {
    let mut live_screen = String::new();
    let mut path = PathBuf::new();
    with_console("default", async |driver, env| {
        advance_reboot_to_backup(driver).await;
        driver.send_event(Event::Resize(140, 45)).await;
        driver.type_text("w").await;
        live_screen = driver.wait_for("replay with: pitstop replay").await;
        // Copy the file, because its temporary directory is deleted with the simulated cluster.
        path = std::env::temp_dir().join(format!("pitstop-recorder-{}.jsonl", std::process::id()));

        let file = find_recording(env.dir.path());
        let mode = std::fs::metadata(&file).expect("the file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        std::fs::copy(&file, &path).expect("a copy");
        driver.type_text("qy").await;
        driver.wait_for_dialog("y quit").await;
        driver.type_text("y").await;
    });

    let mut tape = Playback::new(read(&path).expect("a recording"));
    while tape.step() {}
    let replayed = lines(&tape.render());
    assert!(replayed.iter().any(|line| line.contains("waiting for you")), "{replayed:#?}");

    // The response to the key is not in the recording, and ages may have advanced since.
    let same = replayed.iter().zip(live_screen.lines()).filter(|(replayed, live_screen)| {
        let live_screen = live_screen.trim_matches('"');
        live_screen.trim_end() == replayed.trim_end()
    });
    assert!(same.count() >= 40, "{replayed:#?}\n{live_screen}");

    let text = std::fs::read_to_string(&path).expect("the file");
    assert!(text.contains("\"typed\""), "a confirmation was typed");
    std::fs::remove_file(&path).expect("remove the copy");
    assert_player_reaches_end(&text);
}

/// Runs the replay UI on a terminal of a different size, jumps to the end and quits.
fn assert_player_reaches_end(text: &str) {
    let (_, recording) = pitstop::console::record::Recording::parse(text).expect("a recording");
    let count = recording.events.len();
    console::block_on_paused(async {
        let (keys, input) = tokio::sync::mpsc::channel(8);
        let mut screen = Terminal::new(TestBackend::new(100, 30)).expect("a terminal");
        for code in [KeyCode::Char('G'), KeyCode::Char('q')] {
            keys.send(Ok(Event::Key(KeyEvent::new(code, KeyModifiers::NONE)))).await.expect("capacity");
        }
        let options = ReplayOptions { speed: 1.0, start_paused: true };
        Box::pin(run_event_loop(&mut screen, recording, options, ReceiverStream::new(input)))
            .await
            .expect("it is played");
        let last = lines(screen.backend().buffer()).pop().expect("a line");
        assert!(last.contains(&format!("replay {count}/{count}")) && last.contains("end"), "{last}");
    });
}

#[test]
fn replay_runs_to_end_without_input() {
    let mut text = String::new();
    with_console("default", async |driver, env| {
        driver.wait_for("can lose 1").await;
        driver.type_text("w").await;
        driver.wait_for("replay with: pitstop replay").await;
        text = std::fs::read_to_string(find_recording(env.dir.path())).expect("the file");
        driver.type_text("q").await;
    });

    let (_, recording) = pitstop::console::record::Recording::parse(&text).expect("a recording");
    let count = recording.events.len();
    console::block_on_paused(async {
        let (keys, input) = tokio::sync::mpsc::channel(8);
        let mut screen = Terminal::new(TestBackend::new(140, 46)).expect("a terminal");
        let wait = async {
            // On the paused clock, this is longer than the recording takes at this speed.
            tokio::time::sleep(std::time::Duration::from_mins(5)).await;
            keys.send(Ok(Event::Key(KeyEvent::new(KeyCode::Esc, KeyModifiers::NONE)))).await
        };

        let options = ReplayOptions { speed: 4.0, start_paused: false };
        let (replayed, sent) =
            tokio::join!(run_event_loop(&mut screen, recording, options, ReceiverStream::new(input)), wait);
        replayed.expect("it is played");
        sent.expect("it still listened: it waits at the end");

        let last = lines(screen.backend().buffer()).pop().expect("a line");
        assert!(last.contains(&format!("replay {count}/{count}")), "{last}");
    });
}
