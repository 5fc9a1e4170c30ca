//! Tests the comparison on the answers of a real control-plane node, with one thing changed at a time.

use super::*;
use pitstop_domain::cluster::next_boot::Topic;
use std::collections::BTreeMap;

const CONFIG: &str = "/var/lib/kubelet/config.yaml";
const FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
const DROP_IN: &str = "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf";
const SERVER_CERTIFICATE: &str = "/etc/kubernetes/pki/apiserver.crt";
const SWAP: &str = "/swap.img none swap sw 0 0";
const DAY: i64 = 86_400;

struct Host {
    answers: BTreeMap<String, String>,
    node: NodeRow,
    clock: i64,
    is_root: bool,
}

impl Host {
    fn captured() -> Self {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/cluster/logs/next-boot.txt");
        let mut answers = BTreeMap::<String, String>::new();
        for section in std::fs::read_to_string(path).expect("the answers").split("\n@").skip(1) {
            let (query, answer) = section.split_once('\n').expect("a query");
            answers.insert(
                query.to_owned(),
                answer.lines().map(|line| format!("{}\n", line.get(1..).unwrap_or(""))).collect(),
            );
        }

        let node = NodeRow {
            roles: vec!["control-plane".to_owned()],
            address: Some("10.89.0.13".to_owned()),
            version: "v1.33.4".to_owned(),
            ..NodeRow::placeholder("cp-3".into())
        };
        Self { clock: answers["host:"][..10].parse().expect("a time"), answers, node, is_root: true }
    }

    /// Sets the answer to a query. A query that ends with its verb stands for all arguments.
    fn set(&mut self, query: &str, answer: &str) -> &mut Self {
        self.answers.insert(query.to_owned(), answer.to_owned());
        self
    }

    fn replace(&mut self, query: &str, old: &str, new: &str) -> &mut Self {
        let (_, answer) = self.answers.iter_mut().find(|(key, _)| key.starts_with(query)).expect("an answer");
        assert!(answer.contains(old), "{answer}");
        *answer = answer.replacen(old, new, 1);
        self
    }

    fn refuse_swap(&mut self) -> &mut Self {
        self.replace(&format!("read:{CONFIG}"), "failSwapOn: false", "failSwapOn: true")
    }

    fn content(&self, path: &str) -> String {
        self.answers[&format!("read:{path}")].split_once("readable\n").expect("content").1.to_owned()
    }

    fn write(&mut self, path: &str, text: &str) -> &mut Self {
        let time = self.clock;
        self.set(
            &format!("read:{path}"),
            &format!("81a4 {} {time} {time}\n{path}\nreadable\n{text}", text.len()),
        )
    }

    fn edit(&mut self, path: &str, old: &str, new: &str) -> &mut Self {
        self.write(path, &self.content(path).replacen(old, new, 1))
    }

    fn copy(&mut self, from: &str, to: &str) -> &mut Self {
        self.write(to, &self.content(from))
    }

    fn delete(&mut self, path: &str) -> &mut Self {
        self.set(&format!("read:{path}"), "No such file or directory")
    }

    fn answer(&self, verb: &str, argument: &str) -> String {
        let get =
            |verb: &str, argument: &str| self.answers.get(&format!("{verb}:{argument}")).map(String::as_str);
        let answer = match verb {
            "read" | "stat" => {
                get("read", argument).or(get("stat", argument)).unwrap_or("No such file or directory")
            }
            _ => get(verb, argument).or(get(verb, "")).unwrap_or_default(),
        };
        // Only root may read a file of this mode.
        let length = if !self.is_root && answer.starts_with("8180 ") { 2 } else { usize::MAX };

        let mut output = format!("\n@{verb}:{argument}\n");
        output.extend(answer.lines().take(length).map(|line| format!(" {line}\n")));
        output.extend(
            answer
                .lines()
                .filter(|_| verb == "list")
                .map(|name| self.answer("read", &format!("{argument}/{name}"))),
        );
        output
    }

    fn compare(&self) -> NextBoot {
        let mut survey = Survey {
            node: &self.node,
            is_over_ssh: true,
            reading: Reading::new(self.is_root),
            round_trips: 0,
            now: Stamp(self.clock * 1000),
        };

        loop {
            let queries = match survey.advance() {
                ControlFlow::Break(result) => return result,
                ControlFlow::Continue(queries) => queries,
            };
            for (verb, argument) in queries.iter().filter_map(|query| query.split_once(':')) {
                survey.reading.add(&self.answer(verb, argument));
            }
        }
    }
}

type Change = fn(&mut Host) -> &mut Host;

/// Asserts that each change causes a difference of its topic first, and that three round trips were enough.
fn assert_found(is_fatal: bool, cases: &[(Topic, &str, Change)]) {
    for (topic, subject, change) in cases {
        let result = change(&mut Host::captured()).compare();
        let first =
            result.differences.first().map(|it| (it.topic, it.is_fatal, it.subject.contains(subject)));
        assert_eq!(first, Some((*topic, is_fatal, true)), "{subject}: {result:#?}");
        assert!(result.unchecked.is_empty() && !format!("{result:?}").contains("PLANTED"), "{result:#?}");
    }
}

#[test]
fn an_untouched_or_normally_renewed_host_has_no_difference() {
    let harmless: [Change; 6] = [
        |host| host,
        |host| host.edit(SERVER_CERTIFICATE, "", ""),
        |host| host.edit("/var/lib/kubelet/pki/kubelet-client-current.pem", "", ""),
        |host| host.edit("/etc/kubernetes/scheduler.conf", "", "").set("url:", "status 0"),
        |host| host.set("text:/etc/fstab", "# /dev/sdb1 none swap sw 0 0\nUUID=1 /data ext4 nofail 0 2"),
        |host| {
            host.set("text:/etc/fstab", SWAP).replace(
                &format!("read:{DROP_IN}"),
                "[Service]",
                "ExecStartPre=swapoff -a",
            )
        },
    ];

    for change in harmless {
        assert_eq!(change(&mut Host::captured()).compare().differences, []);
    }
    assert_eq!(Host::captured().compare().warnings(), Vec::<String>::new());
}

#[test]
fn what_keeps_the_node_down_is_fatal() {
    assert_found(
        true,
        &[
            (Topic::File, CONFIG, |host| host.edit(CONFIG, "kind:", "maxPods: PLANTED\nkind:")),
            (Topic::File, CONFIG, |host| host.edit(CONFIG, "kind:", "[PLANTED\nkind:")),
            (Topic::File, "resolv", |host| host.edit(CONFIG, "kind:", "resolvConf: /run/resolv.conf\nkind:")),
            (Topic::Manifest, "staticPodPath", |host| host.edit(CONFIG, "/manifests", "/other")),
            (Topic::File, "apiserver.crt", |host| host.delete(SERVER_CERTIFICATE)),
            (Topic::File, "apiserver.crt", |host| host.write(SERVER_CERTIFICATE, "")),
            (Topic::Certificate, "apiserver.crt", |host| host.write(SERVER_CERTIFICATE, "PLANTED")),
            (Topic::Certificate, "apiserver.crt", |host| {
                host.copy("/etc/kubernetes/pki/etcd/peer.crt", SERVER_CERTIFICATE)
            }),
            (Topic::File, "kube-apiserver.yaml", |host| {
                let flag = "- --audit-policy-file=/etc/kubernetes/audit.yaml\n    - --allow-privileged";
                host.write("/etc/kubernetes/audit.yaml", "kind: Policy\n");
                host.edit("/etc/kubernetes/manifests/kube-apiserver.yaml", "- --allow-privileged", flag)
            }),
            (Topic::File, "sa.key", |host| host.delete("/etc/kubernetes/pki/sa.key")),
            (Topic::File, "/var/lib/etcd", |host| host.delete("/var/lib/etcd/member/wal")),
            (Topic::File, "config.toml", |host| {
                host.write("/etc/containerd/config.toml", "[").replace("containerd:", "status 0", "status 1")
            }),
            (Topic::File, "config.toml", |host| {
                host.write("/etc/containerd/config.toml", "a").replace("containerd:", "[]", "[\"cri\"]")
            }),
            (Topic::Server, "kubelet.conf", |host| {
                host.edit("/etc/kubernetes/kubelet.conf", "0.13", "0.99").set("url:", "status 7")
            }),
            (Topic::Unit, "kubelet", |host| {
                host.edit(FLAGS, "--pod", "--old=PLANTED --pod").set("kubelet:", "kubelet flag: --old")
            }),
            (Topic::Unit, "ssh", |host| host.replace("links:", "ssh.service", "")),
            (Topic::Swap, "swap", |host| {
                host.refuse_swap().set("text:/etc/fstab", SWAP).set("text:/proc/swaps", "Filename\n/swap.img")
            }),
            (Topic::Unit, "kubelet", |host| {
                host.edit(CONFIG, "kind:", "featureGates: {Old: true}\nkind:")
                    .set("kubelet:", "failed to set feature gates: unrecognized feature gate: Old")
            }),
            (Topic::Mount, "/data", |host| host.set("text:/etc/fstab", "UUID=1 /data ext4 defaults 0 2")),
            (Topic::Mount, "/var/lib/etcd", |host| {
                host.replace(
                    "units:/var/lib/etcd",
                    "InactiveExitTimestampMonotonic=",
                    "InactiveExitTimestampMonotonic=99",
                )
            }),
            (Topic::HostName, "/etc/hostname", |host| host.write("/etc/hostname", "rack4-db")),
            (Topic::Space, "/boot", |host| {
                host.set("space:/boot", "header\n/dev/vda1 129039 128258 781 100% /boot")
            }),
        ],
    );
}

#[test]
fn a_mere_difference_is_a_warning() {
    assert_found(
        false,
        &[
            (Topic::Change, CONFIG, |host| host.edit(CONFIG, "kind:", "maxPods: 200\nkind:")),
            (Topic::Manifest, "etcd.yaml.bak", |host| {
                host.copy("/etc/kubernetes/manifests/etcd.yaml", "/etc/kubernetes/manifests/etcd.yaml.bak");
                host.replace("list:/etc/kubernetes/manifests", "etcd.yaml", "etcd.yaml\netcd.yaml.bak")
            }),
            (Topic::Image, "etcd", |host| host.replace("images:", "etcd:", "other:")),
            (Topic::Unit, "firewalld", |host| {
                host.replace("units:*", "\n\n", "\n\nId=firewalld.service\nUnitFileState=enabled\n\n")
            }),
            (Topic::Swap, "swap", |host| {
                host.refuse_swap().set("text:/etc/fstab", SWAP).set("swapoff:", "/etc/rc.local")
            }),
            (Topic::HostName, "host name", |host| host.replace("host:", "cp-3", "ip-10-89-0-13")),
            (Topic::Server, "controller-manager.conf", |host| {
                host.replace("read:/etc/kubernetes/controller-manager.conf", ":6443", ":8443")
                    .set("url:", "status 7")
            }),
            (Topic::Mount, "containerd", |host| {
                host.replace("units:/var/lib/containerd", "/proc/self/mountinfo", "/etc/fstab")
            }),
            (Topic::Kernel, "SELinux", |host| {
                host.set("text:/sys/fs/selinux/enforce", "0")
                    .write("/etc/selinux/config", "SELINUX=enforcing")
            }),
            (Topic::Kernel, "br_netfilter", |host| {
                host.set("text:/sys/module/br_netfilter/initstate", "live")
            }),
            (Topic::Kernel, "ip_forward", |host| host.write("/etc/sysctl.conf", "net.ipv4.ip_forward=0")),
        ],
    );
}

#[test]
fn expiry_is_fatal_unless_something_renews_the_certificate() {
    let fatal_after = |days: i64, version: &str| {
        let mut host = Host::captured();
        host.copy(SERVER_CERTIFICATE, "/var/lib/rancher/k3s/server/tls/serving-kube-apiserver.crt");
        host.node.version = version.to_owned();
        host.clock += days * DAY;
        host.compare()
            .fatal()
            .map(|fault| reading::file_name(&fault.subject).to_owned())
            .collect::<BTreeSet<_>>()
    };

    assert!(fatal_after(350, "v1.33.4").is_empty() && fatal_after(400, "v1.33.4+k3s1").is_empty());
    let soon = fatal_after(360, "v1.33.4");
    assert!(soon.contains("apiserver.crt") && soon.contains("scheduler.conf"), "{soon:?}");
    assert!(
        !soon.contains("kubelet-client-current.pem")
            && fatal_after(400, "v1.33.4").contains("kubelet-client-current.pem")
    );
}

#[test]
fn a_full_boot_partition_is_normal_on_flatcar() {
    let mut host = Host::captured();
    host.set("space:/boot", "header\n/dev/vda1 129039 128258 781 100% /boot")
        .set("text:/etc/os-release", "ID=flatcar");
    assert_eq!(host.compare().differences, []);
}

#[test]
fn without_root_the_unreadable_part_is_one_line() {
    let mut host = Host { is_root: false, ..Host::captured() };
    assert_eq!((host.compare().differences.len(), host.compare().warnings().len()), (0, 1));
    assert_eq!(host.delete(SERVER_CERTIFICATE).compare().fatal().count(), 1);
}

#[test]
fn the_facts_show_what_a_boot_has_changed() {
    let mut host = Host::captured();
    let before = host.compare().facts;
    host.replace("host:", "-", "+").replace("host:", "cp-3", "rack4-db");
    host.replace("units:*", "\n\n", "\n\nId=firewalld.service\nActiveState=active\n\n");
    assert_eq!(
        host.compare().facts.changes_since(&before),
        ["firewalld is now active", "the host name was cp-3, and is rack4-db"]
    );
}

#[test]
fn policy_that_contradicts_the_kubelets_checkpoint_is_fatal() {
    for (stored, is_fatal) in
        [(r#"{"policyName":"none"}"#, true), (r#"{"policyName":"static"}"#, false), ("", false)]
    {
        let mut host = Host::captured();
        host.edit(CONFIG, "kind:", "cpuManagerPolicy: static\nkind:")
            .set("text:/var/lib/kubelet/cpu_manager_state", stored);

        assert_eq!(host.compare().differences[0].is_fatal, is_fatal, "{stored}");
    }
}

#[test]
fn missing_program_of_a_runtime_is_fatal_only_for_the_default() {
    for (default, is_fatal) in [("gpu", true), ("runc", false)] {
        let dump = format!(
            "default_runtime_name = \"{default}\"\n[plugins.cri.containerd.runtimes.gpu.options]\n\
             BinaryName = \"/usr/bin/gpu-runtime\"\nmissing /usr/bin/gpu-runtime\nstatus 0"
        );
        let result = Host::captured().replace("containerd:", "status 0", &dump).compare();

        assert_eq!(result.differences.iter().any(|it| it.is_fatal), is_fatal, "{default}");
    }
}
