//! Lists the settings of a specification that another machine must share to perform the same run.

use super::RunSpec;
use pitstop_domain::base::time::format_duration;

/// A setting that protects the cluster, or that decides what a run does to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Safeguard {
    /// The display name, which is unique within a run.
    pub name: String,
    /// Where it is configured.
    pub key: &'static str,
    /// Its value without secrets.
    pub value: String,
}

impl Safeguard {
    pub(crate) fn new(name: impl Into<String>, key: &'static str, value: impl Into<String>) -> Self {
        Self { name: name.into(), key, value: value.into() }
    }
}

impl RunSpec {
    /// Lists the commands, destinations and checks of the run. Timeouts, credentials and the addresses of
    /// monitoring servers are omitted, because they depend on the machine.
    pub fn safeguards(&self) -> Vec<Safeguard> {
        let mut all = Vec::new();
        for (slot, value) in &self.values {
            let (label, key) = slot.labels();
            let key = key.rsplit(" or ").next().unwrap_or(key);
            all.push(Safeguard::new(label.split(" (").next().unwrap_or(label), key, value.line()));
        }

        all.extend(self.health.safeguards());
        all.extend(self.probes.iter().map(|probe| {
            let value = format!("{} {}% {}%", probe.address, probe.budget.failed, probe.budget.slow);
            Safeguard::new(format!("probe {}", probe.name), "[[probe]]", value)
        }));
        all.extend(self.components.iter().map(|component| {
            let value = serde_json::to_string(component).unwrap_or_default();
            Safeguard::new(format!("component {}", component.name), "[[component]]", value)
        }));

        all.extend(self.backup_max_age.map(|age| {
            Safeguard::new(
                "maximum backup age",
                "[cluster.CONTEXT.etcd.backup] max_age",
                format_duration(age),
            )
        }));

        if self.manual_reboot {
            all.push(Safeguard::new("manual reboot", "[cluster.CONTEXT.reboot] executor", "manual"));
        }
        if self.skips_network_test {
            all.push(Safeguard::new(
                "setting for the network test",
                "[cluster.CONTEXT.reboot] test_network",
                "false",
            ));
        }

        let key = "[cluster.CONTEXT] maintenance_namespace";
        all.push(Safeguard::new("namespace of the lock", key, &self.lease_namespace));
        all
    }
}
