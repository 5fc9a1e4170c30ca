//! Tests that using a simulated cluster never contacts another host. In an isolated network namespace,
//! neither a full reboot nor commands run without the cluster's own config file send a packet over the
//! default route.

use pitstop_testkit::require;
use pitstop_testkit::served::pitstop;
use std::process::Command;

/// Runs both processes in one network namespace. A final packet to the other end of the namespace's veth pair
/// proves that the packet counter works.
const SCRIPT: &str = r#"
set -e
ip link set lo up
ip link add out type veth peer name far
ip link set out addrgenmode none arp off up
ip link set far addrgenmode none up
ip addr add 192.0.2.1/24 dev out
ip route add default dev out
left() { sed -n 's/^ *out://p' /proc/net/dev | awk '{ print "left:" $10 }'; }
exec 3< <(exec "$PITSTOP" sim --dir "$HOME/sim" --speed 50)
sim=$!
while read -r line <&3; do case $line in *"Ctrl-C to stop"*) break ;; esac; done
"$PITSTOP" --kubeconfig "$HOME/sim/kubeconfig" --config "$HOME/sim/config.toml" run reboot cp-2 --yes
"$PITSTOP" --kubeconfig "$HOME/sim/kubeconfig" check || true
"$PITSTOP" --kubeconfig "$HOME/sim/kubeconfig" info
left
echo > /dev/udp/192.0.2.2/9
left
kill "$sim"
"#;

#[test]
fn simulated_cluster_sends_no_external_traffic() {
    require!("unshare", "ip");
    let probe = Command::new("unshare").args(["--map-root-user", "--net", "true"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return pitstop_testkit::requirements::skip("needs user namespaces");
    }

    let home = tempfile::tempdir().expect("a directory");
    let template = pitstop(home.path());
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "bash", "-c", SCRIPT]).env_clear();
    command.envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
        .env("PITSTOP", template.get_program())
        .env("PATH", format!("/usr/sbin:/sbin:{}", std::env::var("PATH").unwrap_or_default()));

    let output = command.output().expect("unshare, of util-linux");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));

    let packet_counts: Vec<&str> = stdout.lines().filter_map(|line| line.strip_prefix("left:")).collect();
    assert_eq!(
        packet_counts,
        ["0", "1"],
        "packets that left this machine, without and with one sent on purpose\n{stdout}"
    );
}
