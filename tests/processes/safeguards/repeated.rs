//! A command that replaces a stopped run does not hide what that run has left.

use super::{SMALL, Site, WORKER};
use std::process::Stdio;
use std::time::Duration;

#[test]
fn new_run_that_stops_early_names_the_earlier_cordon() {
    let site = Site::new(&format!(
        "{SMALL}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\n\
         budget = {{ min_available = 3 }}"
    ));
    let reboot = "reboot worker-1 --accept drain-blocked=agreed --yes";
    let mut first = site.command(reboot).stdout(Stdio::null()).spawn().expect("pitstop runs");
    while !site.node(WORKER).cordoned {
        assert_eq!(first.try_wait().expect("a process"), None);
        std::thread::sleep(Duration::from_millis(50));
    }
    first.kill().and_then(|()| first.wait()).expect("its end");

    site.configure("[[health_check]]\nname = 'ceph'\ncommand = ['false']\ntimeout = '1s'");
    let ended = site.run(reboot);
    assert_eq!((ended.code, site.node(WORKER).cordoned), (2, true), "{ended:?}");
    assert!(ended.mentions("pitstop uncordon worker-1"), "{ended:?}");
}
