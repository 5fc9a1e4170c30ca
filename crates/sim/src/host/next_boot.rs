//! Answers the queries with which pitstop compares a host with its next boot.

use super::Host;
use super::commands::{Caller, Output, join_lines};

const UNITS: [&str; 3] = ["kubelet", "containerd", "ssh"];
const UNIT_DIRECTORY: &str = "/usr/lib/systemd/system/";
const KUBELET_COMMAND: &str = "/usr/bin/kubelet --kubeconfig=/etc/kubernetes/kubelet.conf --pod-manifest-path=/etc/kubernetes/manifests";
const CONTAINERD_DUMP: &str = r#"version = 2
[plugins."io.containerd.grpc.v1.cri".containerd]
default_runtime_name = "runc"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
status 0"#;
const SYSTEM_MOUNTS: &str = "24 1 8:3 / / rw - ext4 /dev/sda3 rw\n25 24 8:2 / /boot rw - ext4 /dev/sda2 rw";
const API_HOST: &str = "api.pitstop-sim.internal";
const NOT_FOUND: &str = "No such file or directory";

impl Host {
    pub(super) fn answer_boot_queries(&self, queries: &[&str], caller: &Caller) -> Output {
        let mut output = String::new();
        for query in queries {
            let (verb, argument) = query.split_once(':').unwrap_or_default();
            let answer = self.answer(verb, argument, caller);
            output += &format!("\n@{query}\n{}", join_lines(answer.lines().map(|line| format!(" {line}"))));
        }
        Output::text(output + "\n@end:\n")
    }

    fn answer(&self, verb: &str, argument: &str, caller: &Caller) -> String {
        match (verb, argument) {
            ("host", _) => {
                let machine = self.machine();
                let now = crate::entropy::now().as_second();
                format!(
                    "{now}\n{}.0 1.0\n{}\n{}\n{}",
                    self.uptime().as_secs(),
                    machine.boot_id(),
                    machine.name(),
                    self.kernel()
                )
            }
            ("match", query) if query.ends_with(" /etc/hostname") => {
                format!("/etc/hostname:{}", self.machine().name())
            }
            ("fstab", _) => {
                let fstab = self.system_file("/etc/fstab").unwrap_or_default();
                join_lines(fstab.lines().filter(|line| !line.starts_with('#')).chain(["# complete"]))
            }
            ("changes", since) => {
                let is_new = since.parse().is_ok_and(|since: i64| since < self.edit_time());
                let path = self.faults().edited_file.filter(|path| is_new && path.starts_with("/etc/"));
                path.map(|path| format!("f {} {path}", self.edit_time())).unwrap_or_default()
            }
            ("stat", path) => self.describe_file(path, false, caller),
            ("kubeconfig", path) => {
                let content = self.describe_file(path, true, caller);
                content.replace(API_HOST, self.faults().api_server.as_deref().unwrap_or(API_HOST))
            }
            ("certificates" | "yaml" | "kubelet-config" | "manifest", path) => {
                self.describe_file(path, true, caller)
            }
            ("service", unit) => {
                let command = match unit {
                    "kubelet.service" => KUBELET_COMMAND.to_owned(),
                    _ => format!("/usr/bin/{}", unit.trim_end_matches(".service")),
                };
                let arguments = join_lines(command.split(' ').map(|word| format!("argument {word}")));
                format!("file {UNIT_DIRECTORY}{unit}\n{arguments}")
            }
            ("process", "kubelet") => {
                format!("\n0::/system.slice/kubelet.service \n{}", KUBELET_COMMAND.replace(' ', "\n"))
            }
            ("units", "") => "FinishTimestampMonotonic=5474180".to_owned(),
            ("containerd", _) => CONTAINERD_DUMP.to_owned(),
            ("images", _) => self.static_pod_images(caller) + "status 0",
            ("list", directory) => {
                join_lines(self.inner.files.walk(directory).filter_map(|(path, _)| path.rsplit('/').next()))
            }
            ("space", path) => String::from_utf8_lossy(&self.df(&[path]).stdout).into_owned(),
            ("mounts", _) => {
                let disk =
                    self.mounted_disk().map(|point| format!("26 24 8:16 / {point} rw - ext4 /dev/sdb rw"));
                format!("{SYSTEM_MOUNTS}\n{}", disk.unwrap_or_default())
            }
            // It was mounted long after the boot.
            ("units", point) if self.mounted_disk().as_deref() == Some(point) => {
                "InactiveExitTimestampMonotonic=900000000".to_owned()
            }
            ("units", names) if names.contains("*.service") => {
                UNITS.map(|unit| self.describe_unit(unit)).join("\n")
            }
            ("program", name) => format!("/usr/bin/{name}"),
            ("url" | "kubelet" | "sshd", _) => "status 0".to_owned(),
            _ => String::new(),
        }
    }

    fn mounted_disk(&self) -> Option<String> {
        let faults = self.faults();
        let point = faults.disk?;
        let returns = faults.fstab.contains(&format!(" {point} ")) && !faults.disk_fails;
        (returns || self.machine().reboots() == 0).then_some(point)
    }

    fn edit_time(&self) -> i64 {
        self.inner.created - 3600
    }

    fn static_pod_images(&self, caller: &Caller) -> String {
        let manifests = self.inner.files.walk("/etc/kubernetes/manifests");
        let texts: Vec<u8> =
            manifests.filter_map(|(path, _)| self.read_file(path, caller).ok()).flatten().collect();
        join_lines(
            String::from_utf8_lossy(&texts).lines().filter_map(|line| line.trim().strip_prefix("image: ")),
        )
    }

    fn describe_unit(&self, name: &str) -> String {
        let state = if self.faults().disabled.as_deref() == Some(name) { "disabled" } else { "enabled" };
        format!(
            "Id={name}.service\nLoadState=loaded\nActiveState=active\nUnitFileState={state}\nExecMainStartTimestampMonotonic=2000000\n"
        )
    }

    fn describe_file(&self, path: &str, with_content: bool, caller: &Caller) -> String {
        let faults = self.faults();
        let is_swap = |line: &str| line.starts_with(&format!("{path} ")) && line.contains(" swap ");
        let is_installed = [UNIT_DIRECTORY, "/usr/bin/", "/var/lib/etcd", "/var/lib/volumes"]
            .iter()
            .any(|it| path.starts_with(it));
        let is_staged = faults.staged_image && path == "/run/ostree/staged-deployment";
        let content = if faults.deleted_file.as_deref() == Some(path) {
            Err(NOT_FOUND)
        } else if is_installed || is_staged || faults.fstab.lines().any(is_swap) {
            Ok(Vec::new())
        } else {
            self.read_file(path, caller)
        };
        if content == Err(NOT_FOUND) {
            return format!("stat: cannot statx '{path}': {NOT_FOUND}");
        }

        let modified = if faults.edited_file.as_deref() == Some(path) { self.edit_time() } else { 0 };
        let mut answer = format!("81ed 100 {modified} {modified}\n{path}\n");
        if let (true, Ok(content)) = (with_content, content) {
            answer += "readable\n";
            answer += &join_lines(
                String::from_utf8_lossy(&content).lines().filter(|line| !line.contains("client-key-data")),
            );
            answer += "\nstatus 0\n";
        }
        answer
    }
}
