//! Decides whether a `hostPath` volume holds data of its pod.

use crate::nullable;
use pitstop_domain::base::ids::Text;
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HostPath {
    pub path: String,
    #[serde(rename = "type", deserialize_with = "nullable")]
    kind: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct VolumeMount {
    pub name: Text,
    #[serde(deserialize_with = "nullable")]
    pub read_only: bool,
}

/// The directories that every node has for itself.
const SYSTEM_PATHS: [&str; 24] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/opt/cni",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr",
    "/var/cache",
    "/var/cores",
    "/var/lib/calico",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/lock",
    "/var/run",
    "/var/tmp",
];

/// The usual names of directories for logs and crash dumps, without hyphens and a plural's `s`.
const DIAGNOSTIC_NAMES: [&str; 6] = ["log", "crash", "crashe", "crashdump", "coredump", "heapdump"];

impl HostPath {
    pub(super) fn holds_data(&self) -> bool {
        let path = self.path.trim_end_matches('/');
        let is_below = |root: &&str| {
            path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let is_diagnostic = |name: &str| {
            let name = name.to_lowercase().replace(['-', '_'], "");
            DIAGNOSTIC_NAMES.contains(&name.trim_end_matches('s'))
        };
        // A volume without a type can be anything.
        let is_socket = matches!(path.rsplit_once('.'), Some((_, "sock" | "socket")));

        matches!(self.kind.as_str(), "" | "Directory" | "DirectoryOrCreate")
            && !path.is_empty()
            && !is_socket
            && !SYSTEM_PATHS.iter().any(is_below)
            && !path.split('/').any(is_diagnostic)
    }
}

#[cfg(test)]
mod tests {
    use crate::{PodWire, Wire};
    use serde_json::json;

    #[test]
    fn only_a_writable_directory_of_the_application_is_data() {
        let cases = [
            ("/srv/db", "DirectoryOrCreate", Some(false), true),
            ("/srv/db/", "", Some(false), true),
            ("/data/kafka-logs", "Directory", Some(false), true),
            ("/library", "", Some(false), true),
            ("/srv/db", "Directory", Some(true), false),
            ("/srv/db", "Directory", None, false),
            ("/srv/agent.sock", "", Some(false), false),
            ("/srv/agent", "Socket", Some(false), false),
            ("/dev/fuse", "", Some(false), false),
            ("/", "", Some(false), false),
            ("/var/log/app", "", Some(false), false),
            ("/data/app/logs", "", Some(false), false),
            ("/var/crash", "", Some(false), false),
            ("/mnt/core-dumps", "", Some(false), false),
            ("/var/lib/docker/", "", Some(false), false),
        ];
        for (path, kind, read_only, is_data) in cases {
            let mounts = Vec::from_iter(read_only.map(|it| json!({"name": "host", "readOnly": it})));
            let volume = json!({"name": "host", "hostPath": {"path": path, "type": kind}});
            let pod = json!({"spec": {"volumes": [volume], "containers": [{"volumeMounts": mounts}]}});
            let row = serde_json::from_value::<PodWire>(pod).unwrap().into_row().unwrap();
            let has_data = row.rules.as_ref().is_some_and(|rules| !rules.host_paths.is_empty());
            assert_eq!(has_data, is_data, "{path} {kind} {read_only:?}");
        }
    }
}
