//! `plan` and `--dry-run` report the caller's own limits, but exit by the state of the cluster.

use super::{SMALL, Site, closed_window};

const PREVIEWS: [&str; 6] = [
    "plan drain worker-1",
    "drain worker-1 --dry-run",
    "plan reboot worker-1",
    "plan reboot cp-1",
    "plan roll --all",
    "plan roll --all --if-needed",
];

/// Asserts that each preview succeeds and lists a limit, and that `--strict` refuses it.
fn assert_limited(site: &Site, previews: &[&str], flags: &str) {
    for preview in previews {
        let ended = site.run(&format!("{preview}{flags} -o json"));
        let page = ended.json();
        assert!(ended.code == 0 && page["result"] == "ready", "{preview}{flags}: {}", page["reasons"]);
        assert!(page["limits"][0]["message"].is_string() && page["denied"].is_object(), "{preview}{flags}");
        let strict = site.run(&format!("{preview}{flags} --strict -o json"));
        assert!(strict.code == 2 && strict.json()["result"] == "refused", "{preview}{flags}: {strict:?}");
    }
}

#[test]
fn viewer_and_read_only_callers_get_the_result_of_the_cluster() {
    let site = Site::new("[size]\nworkers = 3\n");
    assert_limited(&site, &PREVIEWS, " --as viewer");
    assert_limited(&site, &PREVIEWS[..3], " --read-only");
    assert!(site.run("plan drain worker-1 --read-only").mentions("you cannot start it now"));
}

#[test]
fn viewer_without_host_access_gets_unchecked_list() {
    let site = Site::new("[size]\nworkers = 3\n");
    site.replace_config("[cluster.pitstop-sim.ssh]\nenabled = false\n");
    assert_limited(&site, &PREVIEWS, " --as viewer");
    assert_limited(&site, &PREVIEWS[2..5], " --as viewer --via pod");
    assert_limited(&site, &PREVIEWS[2..5], "");
    let ended = site.run("plan reboot cp-1 --as viewer");
    assert!(ended.mentions("not checked:") && ended.mentions("etcd-quorum"), "{ended:?}");
}

#[test]
fn closed_window_is_a_limit_of_the_caller() {
    let site = Site::new(SMALL);
    site.configure(&format!("[[cluster.pitstop-sim.window]]\n{}", closed_window()));
    assert_limited(&site, &PREVIEWS[..3], "");
    assert_eq!(site.refuses("drain worker-1 --yes").code, 2);
}

#[test]
fn limits_do_not_hide_an_obstacle_in_the_cluster() {
    let blocked = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\n\
        budget = { min_available = 3 }\n[[node]]\nname = 'worker-2'\nhost = { half_configured = 'grub-pc' }\n";
    let site = Site::new(&format!("{SMALL}{blocked}"));
    for flags in ["--as viewer", "--read-only"] {
        for (preview, reason) in [
            ("drain worker-1", "shop/web"),
            ("reboot worker-2 --no-drain", "grub-pc"),
            ("roll worker-1 worker-2 --disable-eviction", "grub-pc"),
            ("reboot cp-1", "--accept-outage"),
        ] {
            let ended = site.run(&format!("plan {preview} {flags} -o json"));
            let reasons = ended.json()["reasons"].to_string();
            assert!(ended.code == 2 && reasons.contains(reason), "{preview} {flags}: {reasons}");
        }
    }
}
