//! Tests for the printed etcd restore instructions.

use super::*;

fn source() -> RestoreSource {
    RestoreSource {
        file: "/srv/snaps/etcd-ab-1.db".into(),
        name: "etcd-ab-1.db".into(),
        sha256: "00ff".into(),
        encrypted: None,
        cluster_id: "ab".into(),
        revision: 77,
        version: "3.5.21".into(),
        has_quorum: true,
        stamp: "20260921T141320Z".into(),
        newer_member: None,
    }
}

fn peers() -> Vec<Peer> {
    let peer = |number: u8| Peer {
        id: format!("{number}"),
        name: format!("cp-{number}"),
        node: Some(format!("cp-{number}").as_str().into()),
        url: Some(format!("https://10.0.0.{number}:2380")),
        learner: false,
        is_lost: false,
    };
    let unstarted = Peer { name: String::new(), ..peer(4) };
    vec![peer(1), peer(2), unstarted]
}

fn render(guide: &RestoreGuide) -> String {
    let parts = guide.parts.iter().flat_map(|part| &part.lines);
    guide.notes.iter().chain(parts).map(|line| format!("{line}\n")).collect()
}

#[test]
fn decrypts_encrypted_snapshot_before_use() {
    let encrypted = Some(("/srv/snaps/etcd-ab-1.db.age".to_owned(), "11ee".to_owned()));
    let text = render(&restore_guide(&RestoreSource { encrypted, ..source() }, &peers(), None));
    let position = |line: &str| text.find(line).unwrap_or_else(|| panic!("{line}: {text}"));
    let positions = [
        position("echo '11ee  /srv/snaps/etcd-ab-1.db.age' | sha256sum -c"),
        position("age --decrypt -i KEY -o /srv/snaps/etcd-ab-1.db /srv/snaps/etcd-ab-1.db.age"),
        position("echo '00ff  /srv/snaps/etcd-ab-1.db' | sha256sum -c"),
        position("scp /srv/snaps/etcd-ab-1.db cp-1:/var/tmp/"),
    ];
    assert!(positions.is_sorted(), "{text}");
}

#[test]
fn restores_each_member_with_own_name_and_shared_cluster() {
    let text = render(&restore_guide(&source(), &peers(), None));
    let cluster = "--initial-cluster cp-1=https://10.0.0.1:2380,cp-2=https://10.0.0.2:2380";
    let stamp = "20260921T141320Z";
    let dir = format!("/var/lib/etcd/new-{stamp}");
    let restore = format!(
        "ssh cp-2 'sudo /run/etcd/usr/local/bin/etcdutl snapshot restore /var/tmp/etcd-ab-1.db --name cp-2 {cluster} --initial-cluster-token restored-{stamp} --initial-advertise-peer-urls https://10.0.0.2:2380 --data-dir {dir} --bump-revision 1000000000 --mark-compacted && "
    );
    assert!(text.contains(&restore), "{text}");

    // A mount point cannot be moved, but its contents can.
    assert!(
        !text.contains("mv /var/lib/etcd ") && text.contains(&format!("mv {dir}/member /var/lib/etcd/")),
        "{text}"
    );
    assert!(!text.contains("crictl"), "{text}");
    assert!(text.contains("echo '00ff  /srv/snaps/etcd-ab-1.db' | sha256sum -c"), "{text}");
    assert!(text.contains("discards all writes after revision 77 of cluster ab"), "{text}");
    assert!(text.contains("skipped 1 member (learner or never started)"), "{text}");
    assert!(text.contains("kubeadm default paths"), "{text}");
    assert!(!text.contains("rm -rf"), "nothing is deleted: {text}");
    // Moving the directory while the member is still running would lose its writes.
    assert!(text.contains("while pgrep -x etcd") && text.contains("grep -m1 \"/etcd:v*3.5.21\""), "{text}");
}

#[test]
fn bumps_revision_if_supported() {
    for (version, expected) in
        [("3.5.9", false), ("3.5.10", true), ("3.4.26", false), ("3.4.27", true), ("3.6.0", true)]
    {
        assert_eq!(supports_bump_revision(version), expected, "{version}");
    }
    assert!(
        restore_tool("3.4.34", "").ends_with("etcdctl")
            && restore_tool("3.5.0", "") == "etcdutl"
            && restore_tool("", "/x/") == "/x/etcdutl"
    );
    let old = RestoreSource { version: "3.5.1".into(), has_quorum: false, ..source() };
    let text = render(&restore_guide(&old, &peers(), None));
    assert!(text.contains("# with etcdutl 3.5.10 or later") && text.contains("without quorum"), "{text}");
}

#[test]
fn generates_commands_per_distribution() {
    let render_for = |distribution| {
        let location = EtcdLocation {
            distribution,
            port: 2379,
            nodes: Vec::new(),
            external: Vec::new(),
            certs: Default::default(),
            data_dir: "/data/etcd".into(),
            quota: None,
            name: String::new(),
            pods: std::collections::BTreeMap::new(),
            health_port: None,
            others: Vec::new(),
        };
        render(&restore_guide(&source(), &peers(), Some(&location)))
    };

    let rke2 = render_for(Distribution::Rke2);
    assert!(
        rke2.contains("sudo rke2 server --cluster-reset --cluster-reset-restore-path=/var/tmp/etcd-ab-1.db"),
        "{rke2}"
    );
    assert!(
        rke2.contains("sudo mv /data/etcd/member /data/etcd/name /data/etcd/before-20260921T141320Z/'"),
        "{rke2}"
    );
    assert!(render_for(Distribution::Service).contains("sudo systemctl stop etcd"));
    assert!(render_for(Distribution::OpenShift).contains("cluster-restore.sh"));
    assert!(render_for(Distribution::Kops).contains("etcd-manager-ctl"));
}

#[test]
fn lost_members_rejoin_after_restore() {
    let mut peers = peers();
    peers[1].is_lost = true;

    let guide = restore_guide(&source(), &peers, None);
    let text = render(&guide);
    assert!(text.contains("--initial-cluster cp-1=https://10.0.0.1:2380 --initial-cluster-token"), "{text}");
    assert!(text.contains("do not start cp-2 with the old data"), "{text}");

    let (last, before) = guide.parts.split_last().expect("parts");
    let touched = before.iter().flat_map(|part| &part.lines).filter(|line| line.contains("cp-2"));
    assert_eq!(touched.count(), 0, "{text}");

    let position = |line: &str| last.lines.iter().position(|text| text.contains(line));
    let positions = [
        "one machine at a time",
        "token create",
        "kubeadm reset --force && sudo rm -rf /var/lib/etcd/member",
        "delete node cp-2",
        "ssh-keygen -R cp-2",
    ];
    assert!(positions.map(position).is_sorted() && position(positions[0]).is_some(), "{last:?}");

    let health =
        "--cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt";
    assert!(text.contains(health), "{text}");

    peers[0].is_lost = true;
    let all = super::restore_guide(&source(), &peers, None);
    assert!(render(&all).contains("cp-1=https://10.0.0.1:2380,cp-2="), "restores all members if none remain");
}

#[test]
fn snapshots_newer_member_first() {
    let newer = Some(("cp-1".to_owned(), 99));
    let guide = restore_guide(&RestoreSource { newer_member: newer, ..source() }, &peers(), None);
    assert!(guide.notes[0].contains("at revision 99"), "{guide:?}");
    assert_eq!(guide.parts[0].lines[0], "pitstop snapshot && pitstop plan restore");
}

#[test]
fn hostile_snapshot_metadata_runs_nothing() {
    let hostile = "x'; echo injected; '\"$(echo injected >&2)\necho injected";
    let source = RestoreSource { name: hostile.into(), version: hostile.into(), ..source() };
    let mut peers = peers();
    peers[0] = Peer { name: hostile.into(), url: Some(hostile.into()), node: None, ..peers[0].clone() };
    peers[1] = Peer { is_lost: true, ..peers[0].clone() };
    let stubs = "sudo() { :; }; scp() { :; }; kubectl() { :; }; pitstop() { :; }; sha256sum() { :; }
        pgrep() { false; }; mountpoint() { false; }; ssh() { shift; eval \"$*\"; }";
    let lines = restore_guide(&source, &peers, None).parts.into_iter().flat_map(|part| part.lines);
    let script =
        lines.fold(stubs.to_owned(), |script, line| format!("{script}\n{line}")).replace("ssh-keygen", ":");
    let output = std::process::Command::new("sh").args(["-c", &script]).output().expect("sh runs");
    assert!(output.status.success() && output.stdout.is_empty() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn failed_guard_stops_scripts_and_interactive_shells() {
    use std::io::Write as _;
    use std::process::{Command, Stdio};
    for (mode, status) in [("-s", 0), ("-s", 2), ("-i", 0), ("-i", 2)] {
        let mut command = Command::new("sh");
        command.args([mode, "+m"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut shell = command.env_remove("ENV").spawn().expect("sh runs");
        let script = format!("pitstop() {{ return {status}; }}\n{}\necho restored\n", quorum_guard(None));
        shell.stdin.take().expect("piped").write_all(script.as_bytes()).expect("written");
        let output = shell.wait_with_output().expect("sh exits");
        let restored = String::from_utf8_lossy(&output.stdout).contains("restored");
        assert_eq!((restored, output.status.success()), (status == 0, status == 0), "{mode} {status}");
    }
}

#[test]
fn removes_its_copies_but_never_the_snapshot() {
    let removals = |source: &RestoreSource| -> Vec<String> {
        let lines = restore_guide(source, &peers(), None).parts.into_iter().flat_map(|part| part.lines);
        lines.filter(|line| line.contains("rm -f")).collect()
    };
    let copies = ["ssh cp-1 'rm -f /var/tmp/etcd-ab-1.db'", "ssh cp-2 'rm -f /var/tmp/etcd-ab-1.db'"];
    assert_eq!(removals(&source()), copies);

    let encrypted = Some(("/srv/snaps/etcd-ab-1.db.age".to_owned(), "11ee".to_owned()));
    let decrypted = "rm -f /srv/snaps/etcd-ab-1.db";
    assert_eq!(removals(&RestoreSource { encrypted, ..source() }), [copies[0], copies[1], decrypted]);
    assert!(removals(&RestoreSource { file: "/var/tmp/etcd-ab-1.db".into(), ..source() }).is_empty());
}

#[test]
fn only_started_voters_with_an_address_are_restored() {
    let [first, second, _] = peers().try_into().unwrap();
    for (other, is_restored) in [
        (second.clone(), true),
        (Peer { learner: true, ..second.clone() }, false),
        (Peer { url: None, ..second.clone() }, false),
        (Peer { name: String::new(), ..second.clone() }, false),
        (Peer { is_lost: true, ..second }, false),
    ] {
        let peers = [first.clone(), other];
        assert_eq!(partition_members(&peers).0.len() == 2, is_restored, "{:?}", peers[1]);
    }
}
