//! Tests for SSH in the console, including the passphrase and unknown host prompts. The passphrase must never
//! be shown or stored.

use crossterm::event::{Event, KeyCode, KeyModifiers};
use pitstop_testkit::console::with_console;
use pitstop_testkit::require;
use std::path::Path;

const PASSPHRASE: &str = "correct-horse-PLANTED";

/// Returns every file under `dir` that contains `text`.
fn files_containing(dir: &Path, text: &str) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files_containing(&path, text));
        } else if String::from_utf8_lossy(&std::fs::read(&path).expect("a file")).contains(text) {
            found.push(path);
        }
    }
    found
}

#[test]
fn passphrase_unlocks_key_and_is_never_shown_or_stored() {
    require!("ssh-keygen");
    with_console("default", async |driver, env| {
        let key = env.dir.path().join("id_ed25519");
        let output = std::process::Command::new("ssh-keygen")
            .args(["-q", "-p", "-N", PASSPHRASE, "-f"])
            .arg(&key)
            .output()
            .expect("ssh-keygen");
        assert!(output.status.success(), "{output:?}");

        driver.wait_for("SSH prompt: a").await;
        driver.type_text("a").await;
        driver.wait_for("SSH key passphrase required").await;
        driver.type_text("wrong").await;

        let screen = driver.wait_for("*****").await;
        assert!(!screen.contains("wrong"));
        driver.press(KeyCode::Enter, KeyModifiers::NONE).await;
        driver.wait_for("incorrect passphrase").await;

        // Paste it, as from a password manager.
        driver.send_event(Event::Paste(format!("{PASSPHRASE}\n"))).await;
        driver.wait_for("********").await;
        driver.press(KeyCode::Enter, KeyModifiers::NONE).await;
        driver.wait_until_gone("SSH key passphrase required").await;
        driver.wait_for("ssh ●").await;
        driver.wait_until_gone("SSH prompt: a").await;
        driver.press(KeyCode::Char('w'), KeyModifiers::NONE).await;
        driver.wait_for("replay with").await;
        assert_eq!(files_containing(env.dir.path(), PASSPHRASE), Vec::<std::path::PathBuf>::new());
        assert!(!driver.wait_for("ssh ●").await.contains(PASSPHRASE));
        driver.type_text("q").await;
    });
}

#[test]
fn trusts_unknown_host_after_confirmation() {
    with_console("minimal", async |driver, env| {
        std::fs::write(env.dir.path().join("known_hosts"), "").expect("an empty known_hosts");
        driver.wait_for("SSH prompt: a").await;
        driver.type_text("a").await;
        let screen = driver.wait_for("Trust the host key for").await;
        assert!(screen.contains("SHA256:") && screen.contains("ssh-keygen -lf"), "{screen}");

        let name =
            screen.split(", node ").nth(1).and_then(|rest| rest.split_whitespace().next()).expect("a node");
        let name = name.to_owned();
        driver.wait_for_dialog("Trust the host key for").await;

        if screen.contains("Type the node name") {
            driver.type_line(&name).await;
        } else {
            driver.type_text("y").await;
        }
        driver.wait_for("is now trusted").await;

        let recorded = std::fs::read_to_string(env.dir.path().join("state/known_hosts")).expect("ours");
        assert_eq!(recorded.lines().count(), 1, "{recorded}");
        driver.wait_for("ssh ●").await;
        driver.type_text("q").await;
    });
}

#[test]
fn shows_reboot_required_on_request() {
    with_console("default", async |driver, env| {
        driver.wait_for("ssh ●").await;
        env.sim.host("worker-2").expect("a host").update_faults(|faults| faults.reboot_required = true);
        driver.wait_until_gone("REBOOT").await;
        driver.type_text("b").await;
        driver.wait_for("REBOOT").await;
        driver.wait_for("needed").await;
        driver.wait_for("worker-2 needs a reboot: /run/reboot-required exists (1 package)").await;
        driver.type_text("q").await;
    });
}
