//! Simulates a component that fails to start after a boot, and the units, processes and logs that show it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;

use super::Host;
use super::commands::{Caller, Output, join_lines};
use crate::{Ensemble, Pace};

const BAD_FLAG: [&str; 3] = ["flag provided but not defined: -snapshot-cuont", "Usage:", "  etcd [flags]"];
const BAD_CONFIG: &str = r#"E0101 03:00:12.000000     812 run.go:72] "command failed" err="failed to load kubelet config file: yaml: line 7: could not find expected ':'""#;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Component {
    Kubelet,
    Etcd,
}

/// The component that currently fails on a machine. As on kubeadm, a kubelet cannot report without its own
/// node's etcd.
#[derive(Clone, Default)]
pub struct Breakage(Arc<Mutex<Option<Component>>>);

impl Breakage {
    pub fn get(&self) -> Option<Component> {
        *self.0.lock()
    }
}

/// A mistake in a component's configuration, which takes effect at the next boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootFault {
    pub component: Component,
    /// The seconds after which the mistake is corrected. By default, it never is.
    pub repaired_after: Option<u64>,
}

impl BootFault {
    pub(super) fn begin(self, node: String, breakage: Breakage, etcd: Option<Ensemble>, pace: Pace) {
        let set = move |component: Option<Component>| {
            *breakage.0.lock() = component;
            if let Some(etcd) = &etcd {
                etcd.update_faults(&node, |faults| faults.stopped = component.is_some());
            }
        };
        set(Some(self.component));
        if let Some(seconds) = self.repaired_after {
            tokio::spawn(async move {
                tokio::time::sleep(pace.scale(Duration::from_secs(seconds))).await;
                set(None);
            });
        }
    }
}

impl Host {
    fn is_broken(&self, component: Component) -> bool {
        self.machine().breakage().get() == Some(component)
    }

    /// Implements `systemctl show` for the units that run a node.
    pub(super) fn show_node_units(&self, units: &[&str]) -> Output {
        let show = |unit: &&str| {
            let properties = match *unit {
                "kubelet" if self.is_broken(Component::Kubelet) => {
                    "LoadState=loaded ActiveState=activating SubState=auto-restart NRestarts=3"
                }
                "kubelet" | "containerd" => {
                    "LoadState=loaded ActiveState=active SubState=running ActiveEnterTimestampMonotonic=2000000"
                }
                _ => "LoadState=not-found ActiveState=inactive SubState=dead",
            };
            format!("Id={unit}.service\n{}", join_lines(properties.split(' ')))
        };
        Output::text(join_lines(units.iter().map(show)))
    }

    /// Implements `pgrep -x NAME`.
    pub(super) fn find_process(&self, name: &str) -> Output {
        let has_etcd = self.inner.etcd.as_ref().is_some_and(|etcd| etcd.is_up(self.machine().name()));
        if has_etcd && matches!(name, "etcd" | "kube-apiserver" | "kube-controller" | "kube-scheduler") {
            Output::line("904")
        } else {
            Output::status(1)
        }
    }

    pub(super) fn kubelet_journal(&self) -> Output {
        let line = if self.is_broken(Component::Kubelet) {
            BAD_CONFIG
        } else {
            "\"Starting kubelet\" version=v1.34.2"
        };
        let time = crate::entropy::now().as_second() - 2;
        Output::line(format!("{time}.000000 {} kubelet[812]: {line}", self.machine().name()))
    }

    /// Implements `find` and `tail` under `/var/log/pods`, where only a failing etcd has logs.
    pub(super) fn read_pod_logs(&self, program: &str, arguments: &[&str], caller: &Caller) -> Output {
        if !caller.is_root {
            return Output::failure(1, format!("{program}: '/var/log/pods': Permission denied"));
        }
        if !self.is_broken(Component::Etcd) || !arguments.iter().any(|argument| argument.contains("_etcd-")) {
            return Output::default();
        }

        let now = crate::entropy::now();
        if program == "tail" {
            return Output::text(join_lines(BAD_FLAG.map(|line| format!("{now} stderr F {line}"))));
        }

        let directory = format!("/var/log/pods/kube-system_etcd-{}_5f1c/etcd", self.machine().name());
        Output::text(join_lines(
            [1, 2].map(|attempt| format!("{}.{attempt} {directory}/{attempt}.log", now.as_second())),
        ))
    }
}
