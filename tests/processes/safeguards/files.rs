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
