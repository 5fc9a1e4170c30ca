//! Generates instructions for restoring etcd from a snapshot, using the cluster's own paths and names.
//!
//! The commands are only printed, never executed. This module performs no I/O.

mod quorum;

pub use quorum::{quorum_guard, quorum_warning};

use crate::base::command::{quote, ssh_script};
use crate::base::ids::NodeName;
use crate::base::text::{pluralize, sanitize};
use crate::base::version::parse_version;
use crate::cluster::etcd::discovery::{Distribution, EtcdLocation};
use crate::cmd;
use serde::Serialize;

/// The snapshot to restore from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSource {
    /// The local path of the snapshot.
    pub file: String,
    /// The snapshot's file name, which is also used on the members' hosts.
    pub name: String,
    /// The snapshot's SHA-256 digest in hex.
    pub sha256: String,
    /// The path and SHA-256 digest of the encrypted file, if the snapshot must be decrypted first.
    pub encrypted: Option<(String, String)>,
    pub cluster_id: String,
    pub revision: i64,
    /// The etcd version.
    pub version: String,
    /// Whether etcd had quorum when the snapshot was taken.
    pub has_quorum: bool,
    /// A timestamp that makes directory names and the cluster token unique.
    pub stamp: String,
    /// The name and revision of a running member that is ahead of the snapshot, if any.
    pub newer_member: Option<(String, i64)>,
}

/// An etcd member at the time of the snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub id: String,
    /// The member name, which is empty if the member never started.
    pub name: String,
    pub node: Option<NodeName>,
    pub url: Option<String>,
    pub learner: bool,
    /// Whether the member is unreachable or the user excluded it from the restore.
    pub is_lost: bool,
}

/// Splits the voting members into those to restore and those that rejoin afterwards. If all members are lost,
/// all are restored.
fn partition_members(peers: &[Peer]) -> (Vec<&Peer>, Vec<&Peer>) {
    let usable = peers.iter().filter(|peer| !peer.learner && !peer.name.is_empty() && peer.url.is_some());
    let (lost, restored): (Vec<_>, Vec<_>) = usable.partition(|peer| peer.is_lost);
    if restored.is_empty() { (lost, restored) } else { (restored, lost) }
}

/// The inputs that the steps of a restore share.
struct Restore<'a> {
    source: &'a RestoreSource,
    /// The members to restore.
    peers: &'a [&'a Peer],
    location: Option<&'a EtcdLocation>,
    distribution: Distribution,
    /// The data directory, quoted for a shell.
    dir: &'a str,
}

/// One titled section of the restore instructions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreStep {
    pub what: String,
    /// Commands and comments, in order.
    pub lines: Vec<String>,
}

/// Restore instructions, consisting of warnings and ordered steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreGuide {
    pub notes: Vec<String>,
    pub parts: Vec<RestoreStep>,
}

fn restore_step(title: &str, lines: impl IntoIterator<Item = String>) -> RestoreStep {
    // Names in comments are not quoted, so they must not be able to start a new line.
    let one_line = |line: String| if line.starts_with('#') { sanitize(&line) } else { line };
    RestoreStep { what: title.to_owned(), lines: lines.into_iter().map(one_line).collect() }
}

/// Builds the restore instructions. If `location` is `None`, assumes kubeadm's paths and adds a note about
/// that.
pub fn restore_guide(
    source: &RestoreSource,
    peers: &[Peer],
    location: Option<&EtcdLocation>,
) -> RestoreGuide {
    let (usable, lost) = partition_members(peers);
    let mut notes = restore_notes(source, peers, &usable, &lost);
    let distribution = location.map_or(Distribution::Kubeadm, |location| location.distribution);
    if location.is_none() {
        let note =
            "could not detect how etcd was installed; verify that these kubeadm default paths match yours";
        notes.push(note.into());
    }

    let dir = &quote(location.map_or("/var/lib/etcd", |location| &location.data_dir));
    let restore = Restore { source, peers: &usable, location, distribution, dir };
    let mut steps = vec![prepare_step(source, &usable)];
    steps.extend(match distribution {
        Distribution::K3s => rancher_steps("k3s", source, &usable, dir),
        Distribution::Rke2 => rancher_steps("rke2", source, &usable, dir),
        Distribution::OpenShift => openshift_steps(source, &usable),
        Distribution::Kops => kops_steps(),
        Distribution::Kubeadm => member_steps(&restore, &STATIC_POD),
        Distribution::External | Distribution::Service | Distribution::K0s => {
            member_steps(&restore, &SYSTEMD_UNIT)
        }
    });
    steps.push(restart_clients_step(&usable, distribution));
    steps.extend(remove_copies_step(&restore));

    if let (Some(first), false) = (usable.first(), lost.is_empty()) {
        steps.push(rejoin_step(&restore, first, &lost));
    }
    RestoreGuide { notes, parts: steps }
}

/// Returns the commands that create a kubeadm join token on the host `from`, and a certificate key for a
/// control-plane node.
pub fn join_credential_commands(from: &str, is_control_plane: bool) -> Vec<String> {
    let certificates = ssh_script(from, "sudo kubeadm init phase upload-certs --upload-certs");
    let token = ssh_script(from, "sudo kubeadm token create --print-join-command");
    is_control_plane.then_some(certificates).into_iter().chain([token]).collect()
}

/// Returns the instructions for removing the old SSH host key of `node` and joining it to the cluster.
pub fn join_commands(node: &str, is_control_plane: bool) -> [String; 2] {
    let flags = if is_control_plane {
        " with --control-plane --certificate-key and the printed key (valid for 2h)"
    } else {
        ""
    };
    [
        cmd!("ssh-keygen -R {}", node),
        format!("# on {node} (its SSH host key has changed), run the printed join command{flags}"),
    ]
}

/// Builds the step that restarts API clients, whose caches hold revisions that no longer exist.
fn restart_clients_step(peers: &[&Peer], distribution: Distribution) -> RestoreStep {
    let mut lines =
        vec!["# restart everything that watches the API; cached revisions no longer exist".to_owned()];
    if !matches!(distribution, Distribution::K3s | Distribution::Rke2) {
        // The kubelet restarts them.
        let stop = "sudo pkill \"^kube-(controller|scheduler)\"";
        lines.extend(peers.iter().map(|peer| ssh_script(host(peer), stop)));
    }
    lines.push("# on every node: sudo systemctl restart kubelet (k3s, rke2: their own service)".to_owned());
    lines.push(cmd!("pitstop check; pitstop snapshot"));
    restore_step("restart API clients after etcd is healthy", lines)
}

/// Builds the step that removes the copies of the snapshot that the earlier steps have made, if there are any.
fn remove_copies_step(restore: &Restore<'_>) -> Option<RestoreStep> {
    let Restore { source, peers, distribution, .. } = *restore;
    let copy = format!("/var/tmp/{}", source.name);
    // This machine may be one of the hosts, and that file the only one.
    let may_be_original = source.encrypted.is_none() && source.file == copy;

    let mut lines = Vec::new();
    if !may_be_original {
        lines.extend(peers.iter().map(|peer| ssh_script(host(peer), &cmd!("rm -f {}", copy))));
    }
    if let (Distribution::OpenShift, Some(first), false) = (distribution, peers.first(), may_be_original) {
        let staged = cmd!("sudo rm -f /home/core/backup/snapshot_{}.db", source.stamp);
        lines.push(ssh_script(format!("core@{}", host(first)), &staged));
    }
    if source.encrypted.is_some() {
        lines.push(cmd!("rm -f {}", source.file));
    }
    (!lines.is_empty()).then(|| restore_step("remove the copies of the snapshot, which hold Secrets", lines))
}

fn rejoin_step(restore: &Restore<'_>, first: &Peer, lost: &[&Peer]) -> RestoreStep {
    let Restore { location, distribution, dir, .. } = *restore;
    let mut lines = vec![
        "# rejoin one machine at a time; two members started with old data can form a quorum of the old cluster"
            .to_owned(),
    ];
    if distribution == Distribution::Kubeadm {
        lines.extend(join_credential_commands(host(first), true));
    }

    for peer in lost {
        let name = host(peer);
        match distribution {
            Distribution::Kubeadm => {
                lines.extend([
                    format!("# power on {name} now, or provision a new machine with the same name"),
                    // The old etcd has just restarted and may write again after the reset.
                    ssh_script(name, &format!("sudo kubeadm reset --force && sudo rm -rf {dir}/member")),
                    cmd!("kubectl delete node {}", name),
                ]);
                lines.extend(join_commands(name, true));
                lines.push(cmd!("kubectl wait --for=condition=Ready node/{} --timeout=10m", name));
            }
            Distribution::External | Distribution::Service => {
                let member = quote(&peer.name);
                let url = quote(peer.url.as_deref().unwrap_or_default());
                let client = etcdctl_command(first, location, "");
                lines.extend([
                    ssh_script(host(first), &format!("sudo {client} member add {member} --peer-urls={url}")),
                    format!(
                        "# start etcd on {name} with an empty {dir} and the printed ETCD_INITIAL_… values"
                    ),
                ]);
            }
            _ => lines.push(format!(
                "# join {name} using your distribution's procedure for a new control-plane node"
            )),
        }
    }
    restore_step("rejoin the other members, one at a time", lines)
}

/// Returns the `etcdctl` invocation for a member's host, including endpoint and certificates. `bin_dir` is
/// the directory of the binary.
fn etcdctl_command(peer: &Peer, location: Option<&EtcdLocation>, bin_dir: &str) -> String {
    let default_command = || {
        let certs = ["ca.crt", "healthcheck-client.crt", "healthcheck-client.key"];
        let [ca, cert, key] = certs.map(|file| format!("/etc/kubernetes/pki/etcd/{file}"));
        format!(
            "env ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 --cacert={ca} --cert={cert} --key={key}"
        )
    };
    let client = location.map_or_else(default_command, |location| location.etcdctl_command(host(peer)));
    client.replacen("etcdctl", &format!("{bin_dir}etcdctl"), 1)
}

fn restore_notes(source: &RestoreSource, peers: &[Peer], usable: &[&Peer], lost: &[&Peer]) -> Vec<String> {
    let mut notes = vec![format!(
        "a restore discards all writes after revision {} of cluster {}; if etcd still has quorum, replace \
         individual members instead",
        source.revision, source.cluster_id
    )];
    if let Some((member, revision)) = &source.newer_member {
        notes.insert(0, format!("{member} is running at revision {revision}, which is newer than the snapshot; take a new snapshot \
             first (step 1)"));
    }
    if !source.has_quorum {
        notes.push("the snapshot was taken without quorum and may be missing the latest writes".into());
    }

    if !lost.is_empty() {
        let names = |peers: &[&Peer]| peers.iter().map(|peer| host(peer)).collect::<Vec<_>>().join(", ");
        let restored = names(usable);
        let lost = names(lost);
        notes.push(format!(
            "restoring on {restored}; do not start {lost} with the old data, which belongs to a different cluster. \
             To select other members, run {}",
 cmd!("pitstop plan restore NODE...")
        ));
    }

    notes.push(
        "if every control-plane host is lost, restore their files first; a snapshot lacks the certificate \
         authorities, the service account key and any key that encrypts Secrets"
            .into(),
    );
    notes.push("alternatively, create a new cluster and redeploy the applications".into());
    if usable.is_empty() {
        notes.push("the snapshot has no member list; fill in the names and peer URLs manually".into());
    } else if usable.len() + lost.len() < peers.len() {
        let skipped = pluralize(peers.len() - usable.len() - lost.len(), "member");
        notes.push(format!("skipped {skipped} (learner or never started)"));
    }
    notes
}

fn host(peer: &Peer) -> &str {
    peer.node.as_ref().map_or(&peer.name, NodeName::as_str)
}

fn prepare_step(source: &RestoreSource, peers: &[&Peer]) -> RestoreStep {
    let mut lines = Vec::new();
    if let Some((member, _)) = &source.newer_member {
        lines.push(cmd!("pitstop snapshot && pitstop plan restore"));
        lines.push(format!(
            "# {member} has newer data than this snapshot; follow the procedure printed by the previous command"
        ));
    }

    let verify_command =
        |sha256: &str, file: &str| cmd!("echo {} | sha256sum -c", format!("{sha256}  {file}"));
    if let Some((encrypted, sha256)) = &source.encrypted {
        lines.push(verify_command(sha256, encrypted));
        lines.push("# replace KEY with the private key file of one of the snapshot's recipients".to_owned());
        lines.push(format!("(umask 077; {})", cmd!("age --decrypt -i KEY -o {} {}", source.file, encrypted)));
    }

    lines.push(verify_command(&source.sha256, &source.file));
    lines.extend(peers.iter().map(|peer| cmd!("scp {} {}:/var/tmp/", source.file, host(peer))));
    restore_step("prepare before stopping anything", lines)
}

/// The commands that stop and start an etcd member.
struct EtcdService {
    stop: &'static str,
    start: &'static str,
    /// The directory of the etcd binaries, or an empty string if they are on the `PATH`.
    bin_dir: &'static str,
}

/// etcd as a static pod. The kubelet takes a while to stop a pod after its manifest is removed.
const STATIC_POD: EtcdService = EtcdService {
    stop: "sudo mkdir -p /etc/kubernetes/stopped && sudo mv /etc/kubernetes/manifests/kube-apiserver.yaml /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/stopped/ && while pgrep -x etcd >/dev/null; do sleep 1; done",
    start: "sudo mv /etc/kubernetes/stopped/etcd.yaml /etc/kubernetes/manifests/",
    bin_dir: "/run/etcd/usr/local/bin/",
};

const SYSTEMD_UNIT: EtcdService =
    EtcdService { stop: "sudo systemctl stop etcd", start: "sudo systemctl start etcd", bin_dir: "" };

const START_API_SERVER: &str = "sudo sh -c \"test ! -e /etc/kubernetes/stopped/kube-apiserver.yaml || mv /etc/kubernetes/stopped/kube-apiserver.yaml /etc/kubernetes/manifests/\"";

fn restore_commands(source: &RestoreSource, peers: &[&Peer], dir: &str, bin_dir: &str) -> Vec<String> {
    let cluster: Vec<String> =
        peers.iter().filter_map(|peer| Some(format!("{}={}", peer.name, peer.url.as_ref()?))).collect();
    let cluster = if cluster.is_empty() {
        "NAME=https://ADDRESS:2380,...".to_owned()
    } else {
        quote(cluster.join(","))
    };

    let bump = if supports_bump_revision(&source.version) {
        " --bump-revision 1000000000 --mark-compacted"
    } else {
        ""
    };

    let tool = restore_tool(&source.version, bin_dir);
    let stamp = &source.stamp;
    let restore = |peer: &Peer| {
        // Restore next to the old data and then move it into place, because the data directory may be a mount
        // point. The restore runs as root, so copy the ownership from the old files.
        format!(
            "sudo {tool} snapshot restore /var/tmp/{} --name {} --initial-cluster {cluster} --initial-cluster-token restored-{stamp} --initial-advertise-peer-urls {} --data-dir {dir}/new-{stamp}{bump} && sudo chown -R --reference={dir}/before-{stamp}/member {dir}/new-{stamp} && sudo mv {dir}/new-{stamp}/member {dir}/ && sudo rmdir {dir}/new-{stamp}",
            quote(&source.name),
            quote(&peer.name),
            quote(peer.url.as_deref().unwrap_or_default()),
        )
    };

    let mut commands: Vec<String> = peers.iter().map(|peer| ssh_script(host(peer), &restore(peer))).collect();
    if bump.is_empty() {
        let note = "# with etcdutl 3.5.10 or later, add --bump-revision 1000000000 --mark-compacted";
        commands.insert(0, note.to_owned());
    }
    commands
}

fn member_steps(restore: &Restore<'_>, service: &EtcdService) -> Vec<RestoreStep> {
    let Restore { source, peers, location, dir, .. } = *restore;
    let on_each_host = |command: &dyn Fn(&Peer) -> String| -> Vec<String> {
        peers.iter().map(|peer| ssh_script(host(peer), &command(peer))).collect()
    };

    let bin_dir = service.bin_dir;
    let tool_checks = on_each_host(&|_| match restore_tool(&source.version, bin_dir) {
        tool if bin_dir.is_empty() => format!("{tool} version && etcdctl version"),
        tool => format!(
            "mountpoint -q /run/etcd || {{ sudo mkdir -p /run/etcd && sudo ctr -n k8s.io images mount $(sudo ctr -n k8s.io images ls -q | grep -m1 \"/etcd:v*{}\") /run/etcd; }}; sudo {tool} version",
            source.version.replace(|ch: char| !ch.is_ascii_alphanumeric() && !".-".contains(ch), "")
        ),
    });

    let (title, fallback) = if bin_dir.is_empty() {
        let archive =
            format!("# if it is missing, install it from the etcd {} release archive", source.version);
        ("verify that the restore tool is installed on every member host", archive)
    } else {
        let other =
            "# without containerd, use your container runtime to mount or unpack the image at /run/etcd";
        ("extract the etcd binaries from the image on every member host", other.to_owned())
    };

    let backup_command =
        format!("sudo mkdir -m 700 {dir}/before-{0} && sudo mv {dir}/member {dir}/before-{0}/", source.stamp);
    let start = on_each_host(&|_| service.start.to_owned());
    let health_checks = peers.iter().map(|peer| {
        let client = etcdctl_command(peer, location, bin_dir);
        format!(
            "until {}; do sleep 2; done",
            ssh_script(host(peer), &format!("sudo {client} endpoint health"))
        )
    });

    vec![
        restore_step(title, tool_checks.into_iter().chain([fallback])),
        restore_step("stop the API servers and all members", on_each_host(&|_| service.stop.to_owned())),
        restore_step("move the old data aside; do not delete it", on_each_host(&|_| backup_command.clone())),
        restore_step(
            "restore on every member, with the same cluster and token",
            restore_commands(source, peers, dir, bin_dir),
        ),
        restore_step("start all members and check their health", start.into_iter().chain(health_checks)),
        restore_step("start the API servers", on_each_host(&|_| START_API_SERVER.to_owned())),
    ]
}

/// Returns the command that restores a snapshot. Versions before 3.5 have no `etcdutl`.
fn restore_tool(version: &str, bin_dir: &str) -> String {
    let is_old = parse_version(version).is_some_and(|version| version < (3, 5, 0));
    if is_old { format!("env ETCDCTL_API=3 {bin_dir}etcdctl") } else { format!("{bin_dir}etcdutl") }
}

/// Returns whether this version's restore tool has the flags that keep the revision from decreasing.
fn supports_bump_revision(version: &str) -> bool {
    parse_version(version)
        .is_some_and(|version| version >= (3, 5, 10) || ((3, 4, 27)..(3, 5, 0)).contains(&version))
}

/// Builds the steps for k3s and RKE2, which restore on one server and let the others rejoin.
fn rancher_steps(name: &str, source: &RestoreSource, peers: &[&Peer], dir: &str) -> Vec<RestoreStep> {
    let server = if name == "k3s" { "k3s" } else { "rke2-server" };
    let hosts: Vec<&str> = peers.iter().map(|peer| host(peer)).collect();
    let first = hosts.first().copied().unwrap_or("FIRST-SERVER");
    let stop = hosts.iter().map(|host| ssh_script(host, &format!("sudo systemctl stop {server}")));
    let start = |host: &str| ssh_script(host, &format!("sudo systemctl start {server}"));
    let old = format!("{dir}/before-{}", source.stamp);
    let reset =
        cmd!("sudo {} server --cluster-reset --cluster-reset-restore-path=/var/tmp/{}", name, source.name);

    let set_aside = format!("sudo mkdir -m 700 {old} && sudo mv {dir}/member {dir}/name {old}/");
    let others = hosts.iter().skip(1).flat_map(|host| [ssh_script(host, &set_aside), start(host)]);
    let restore =
        [ssh_script(first, &reset), start(first), cmd!("kubectl get nodes  # repeat until it responds")];
    vec![
        restore_step("stop all servers", stop),
        restore_step("restore on one server", restore),
        restore_step("rejoin the other servers, one at a time", others),
    ]
}

fn openshift_steps(source: &RestoreSource, peers: &[&Peer]) -> Vec<RestoreStep> {
    let first = format!("core@{}", peers.first().map_or("RECOVERY-HOST", |peer| host(peer)));
    let stage = cmd!(
        "sudo mkdir -p /home/core/backup && sudo mv /var/tmp/{} /home/core/backup/snapshot_{}.db",
        source.name,
        source.stamp
    );

    vec![restore_step(
        "run the OpenShift restore script, which requires a backup from cluster-backup.sh (snapshot and static pods)",
        [
            ssh_script(&first, &stage),
            "# copy static_kuberesources_*.tar.gz from the same control-plane node to the same directory"
                .to_owned(),
            ssh_script(&first, "sudo -E /usr/local/bin/cluster-restore.sh /home/core/backup"),
        ],
    )]
}

fn kops_steps() -> Vec<RestoreStep> {
    vec![restore_step(
        "restore both main and events from the kops etcd-manager backups",
        [
            "etcd-manager-ctl --backup-store=BACKUP-STORE/main list-backups".to_owned(),
            "etcd-manager-ctl --backup-store=BACKUP-STORE/main restore-backup NAME  # then restart etcd-manager on \
             every control-plane node".to_owned(),
        ],
    )]
}

#[cfg(test)]
mod tests;
