//! A stopped run points to the explanation of what has stopped it.

use super::{Ended, SMALL, Site};

#[test]
fn failed_roll_points_to_the_check_of_its_node() {
    let site = Site::new(&format!(
        "{SMALL}[[node]]\nname = 'worker-1'\nhost = {{ forwarding = 'drops-after-boot' }}\n\
         [[workload]]\nkind = 'DaemonSet'\nnamespace = 'shop'\nname = 'agent'\nport = 80\n"
    ));
    site.replace_config(&site.original.replace("\npoll = ", "\nverify = '20s'\npoll = "));

    let ended = Ended::of(&mut site.command("roll worker-1 --yes"));
    let hint = ended.stderr.lines().find(|line| line.contains("pitstop explain"));
    assert!(hint.is_some_and(|hint| hint.contains("pod-network")), "{ended:?}");
}
