//! Answers the queries with which pitstop compares a host with its next boot.

use super::Host;
use super::commands::{Caller, Output, join_lines};

const UNITS: [&str; 3] = ["kubelet", "containerd", "ssh"];
const UNIT_DIRECTORY: &str = "/usr/lib/systemd/system/";
const KUBELET_COMMAND: &str = "/usr/bin/kubelet --kubeconfig=/etc/kubernetes/kubelet.conf --pod-manifest-path=/etc/kubernetes/manifests";
const NOT_FOUND: &str = "No such file or directory";

impl Host {
    pub(super) fn answer_boot_queries(&self, queries: &[&str], caller: &Caller) -> Output {
        let mut output = String::new();
        let mut pending: Vec<String> = queries.iter().map(|query| (*query).to_owned()).collect();
        while let Some(query) = pending.pop() {
            let (verb, argument) = query.split_once(':').unwrap_or_default();
            let answer = self.answer(verb, argument, caller);
            if verb == "list" {
                pending.extend(answer.lines().map(|name| format!("read:{argument}/{name}")));
            }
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
            ("text", path) => self.system_file(path).unwrap_or_default(),
            ("stat" | "read", path) => self.describe_file(path, verb == "read", caller),
            ("list", directory) => {
                join_lines(self.inner.files.walk(directory).filter_map(|(path, _)| path.rsplit('/').next()))
            }
            ("space", path) => String::from_utf8_lossy(&self.df(&[path]).stdout).into_owned(),
            ("mounts", _) => {
                "24 1 8:3 / / rw - ext4 /dev/sda3 rw\n25 24 8:2 / /boot rw - ext4 /dev/sda2 rw".to_owned()
            }
            ("units", names) if names.contains("*.service") => {
                UNITS.map(|unit| self.describe_unit(unit)).join("\n")
            }
            ("program", name) => format!("/usr/bin/{name}"),
            ("url" | "containerd" | "kubelet" | "sshd", _) => "status 0".to_owned(),
            _ => String::new(),
        }
    }

    fn describe_unit(&self, name: &str) -> String {
        let state = if self.faults().disabled.as_deref() == Some(name) { "disabled" } else { "enabled" };
        format!(
            "Id={name}.service\nLoadState=loaded\nActiveState=active\nUnitFileState={state}\nExecMainStartTimestampMonotonic=2000000\n"
        )
    }

    fn describe_file(&self, path: &str, with_content: bool, caller: &Caller) -> String {
        let faults = self.faults();
        let unit = path.strip_prefix(UNIT_DIRECTORY).and_then(|name| name.strip_suffix(".service"));
        let content = match unit {
            _ if faults.deleted_file.as_deref() == Some(path) => Err(NOT_FOUND),
            Some("kubelet") => Ok(format!("ExecStart={KUBELET_COMMAND}").into_bytes()),
            Some(name) => Ok(format!("ExecStart=/usr/bin/{name}").into_bytes()),
            None if path.starts_with("/usr/bin/") => Ok(Vec::new()),
            None => self.read_file(path, caller),
        };
        if content == Err(NOT_FOUND) {
            return format!("stat: cannot statx '{path}': {NOT_FOUND}");
        }

        let modified =
            if faults.edited_file.as_deref() == Some(path) { self.inner.created - 3600 } else { 0 };
        let mut answer = format!("81ed 100 {modified} {modified}\n{path}\n");
        if let (true, Ok(content)) = (with_content, content) {
            answer += "readable\n";
            answer += &join_lines(
                String::from_utf8_lossy(&content).lines().filter(|line| !line.contains("client-key-data")),
            );
        }
        answer
    }
}
