//! A file that cannot be the right one is refused, and a key that OpenSSH accepts is used.

use super::{Ended, SMALL, Site, WORKER};
use pitstop_testkit::served::pitstop;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, chown, symlink};

#[test]
fn oversized_file_is_refused() {
    let home = tempfile::tempdir().expect("a directory");
    for start in ["#", "{"] {
        let mut file = File::create(home.path().join("large.json")).expect("a file");
        file.write_all(start.as_bytes()).and_then(|()| file.set_len(300_000_000)).expect("a sparse file");
        for args in [
            "check --config",
            "replay",
            "check --kubeconfig",
            "sim --dir sim --scenario",
            "compare --with ./large.json --file",
        ] {
            let ended = Ended::of(
                pitstop(home.path()).current_dir(home.path()).args(args.split(' ')).arg("./large.json"),
            );
            assert!(ended.code == 1 && ended.mentions("exceeds the limit"), "{args}: {:.300}", ended.stderr);
        }
    }
}

/// Runs pitstop in `home` with at most 512 MiB of data.
#[cfg(target_os = "linux")]
fn run_with_little_memory(home: &std::path::Path, args: &str) -> Ended {
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", &format!("ulimit -d 524288; exec \"$0\" {args}")]).arg(pitstop(home).get_program());
    Ended::of(shell.env_clear().env("HOME", home).env("PATH", "/usr/bin:/bin").current_dir(home))
}

#[test]
#[cfg(target_os = "linux")]
fn endless_input_is_refused_with_little_memory() {
    let home = tempfile::tempdir().expect("a directory");
    for user in [
        "tokenFile: /dev/zero",
        "client-certificate: /dev/zero",
        "exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: cat, args: [/dev/zero]}",
    ] {
        let kubeconfig = format!(
            "current-context: a\ncontexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
             clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:9'}}}}]\nusers: [{{name: a, user: {{{user}}}}}]"
        );
        fs::write(home.path().join("kubeconfig"), kubeconfig).expect("a file");
        let ended = run_with_little_memory(home.path(), "check --kubeconfig kubeconfig");
        assert!(ended.code == 1 && ended.mentions("exceeds the limit"), "{user}: {ended:?}");
    }

    let ended = run_with_little_memory(home.path(), "replay /dev/zero");
    assert!(ended.code == 1 && ended.mentions("exceeds the limit"), "{ended:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn file_is_parsed_with_little_memory_or_refused_for_its_size() {
    let home = tempfile::tempdir().expect("a directory");
    let tables = |count| (0..count).map(|index| format!("[cluster.c{index}]\n")).collect::<String>();
    let users = |count| format!("users: [{}]", "{},".repeat(count));

    for (args, text, is_too_large) in [
        ("check --config", tables(45_000), false),
        ("check --config", tables(50_000), true),
        ("sim --dir sim --scenario", tables(110_000), false),
        ("sim --dir sim --scenario", tables(110_001), true),
        ("check --kubeconfig", users(149_000), false),
        ("check --kubeconfig", users(151_000), true),
    ] {
        fs::write(home.path().join("large.toml"), text).expect("a file");
        let ended = run_with_little_memory(home.path(), &format!("{args} ./large.toml"));
        assert_eq!(
            (ended.code, ended.mentions("exceeds the limit")),
            (1, is_too_large),
            "{args}: {:.300}",
            ended.stderr
        );
    }
}

#[test]
fn broken_link_to_the_default_configuration_is_an_error() {
    let site = Site::new(SMALL);
    let directory = site.served.home().join(".config/pitstop");
    fs::create_dir_all(&directory)
        .and_then(|()| symlink("moved.toml", directory.join("config.toml")))
        .expect("a link");
    let ended = Ended::of(
        pitstop(site.served.home())
            .env("KUBECONFIG", site.path("kubeconfig"))
            .args(["cordon", WORKER, "--yes"]),
    );
    assert_eq!((ended.code, site.node(WORKER).cordoned), (1, false));
}

#[test]
fn key_of_another_user_may_be_readable_by_its_group() {
    let site = Site::new(SMALL);
    let key = site.path("id_ed25519");
    fs::set_permissions(&key, Permissions::from_mode(0o440)).expect("a mode");
    if chown(&key, Some(65532), None).is_err() {
        return pitstop_testkit::requirements::skip("needs root");
    }
    assert_eq!(site.run("check --hosts").code, 0);
}
