//! Simulated leader election for kube-controller-manager and kube-scheduler. One control-plane node renews
//! each Lease, and another acquires it if the leader's machine goes down.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::Controller;
use super::context::{Context, is_serving};
use super::read::{Key, fingerprint, int, text};
use crate::store::resources::LEASES;
use crate::{Machine, Object};

const NAMESPACE: &str = "kube-system";
const LEASE_NAMES: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
/// How often a leader renews its Lease (`leader-elect-retry-period`).
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// Runs leader election for both components. Its work queue keys identify Leases.
#[derive(Default)]
pub struct Leadership {
    renewed: HashMap<String, Instant>,
}

impl Controller for Leadership {
    fn on_start(&mut self, context: &mut Context) {
        for lease in LEASE_NAMES {
            context.enqueue(Key::new(NAMESPACE, lease));
        }
    }

    /// Gives each holder a full lease duration again, since no candidate could renew or acquire during the
    /// outage.
    fn on_resume(&mut self, context: &mut Context) {
        self.renewed.clear();
        self.on_start(context);
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        if context.stalled_leaders.contains(&key.name) && context.get(&LEASES, key).is_some() {
            return;
        }

        let lease = context.get(&LEASES, key);
        let holder = lease.as_ref().map_or("", |lease| text(lease, "/spec/holderIdentity"));
        let node = holder.split('_').next().unwrap_or_default().to_owned();
        let is_holder_alive =
            context.machines.get(&node).is_some_and(|m| m.is_control_plane() && can_lead(context, m));

        if is_holder_alive {
            renew(context, key);
            self.renewed.insert(key.name.clone(), Instant::now());
        } else {
            let since = *self.renewed.entry(key.name.clone()).or_insert_with(Instant::now);
            let is_expired =
                lease.is_none() || since + context.delay(context.timings.leader_lease) <= Instant::now();
            if is_expired && let Some(next) = pick_successor(context, &key.name) {
                acquire_lease(context, key, lease.as_ref(), &next);
                self.renewed.insert(key.name.clone(), Instant::now());
            }
        }
        context.enqueue_periodic(key.clone(), RENEW_INTERVAL);
    }
}

/// Returns whether the machine is up and its kubelet is running the static pods.
fn can_lead(context: &Context, machine: &Machine) -> bool {
    is_serving(machine) && context.kubelets.contains(machine.name())
}

/// Picks a running control-plane node to acquire `lease`, spreading the Leases across nodes.
fn pick_successor(context: &Context, lease: &str) -> Option<String> {
    let candidates: Vec<&str> =
        context.api_servers().filter(|m| can_lead(context, m)).map(Machine::name).collect();
    let index = LEASE_NAMES.iter().position(|name| *name == lease).unwrap_or_default();
    Some(candidates[index.checked_rem(candidates.len())?].to_owned())
}

fn holder_identity(node: &str, lease: &str, transitions: i64) -> String {
    let part = |salt: &str| fingerprint(&format!("{node}{lease}{transitions}{salt}"));
    let a = part("a");
    let b = part("b");
    let c = part("c");
    let d = part("d");
    format!("{node}_{a:08x}-{:04x}-4{:03x}-a{:03x}-{d:08x}{:04x}", b >> 16, b & 0xfff, c & 0xfff, c >> 16)
}

fn renew(context: &Context, key: &Key) {
    let now = context.store.now_micro();
    context.modify(&LEASES, key, |lease| lease["spec"]["renewTime"] = now.into());
}

fn acquire_lease(context: &mut Context, key: &Key, old: Option<&Object>, node: &str) {
    let now = context.store.now_micro();
    let transitions = old.map_or(0, |lease| int(lease, "/spec/leaseTransitions").unwrap_or_default() + 1);
    let holder = holder_identity(node, &key.name, transitions);
    let spec = json!({
        "holderIdentity": holder, "leaseDurationSeconds": 15, "acquireTime": now, "renewTime": now,
        "leaseTransitions": transitions,
    });
    let lease = json!({ "metadata": { "name": key.name, "namespace": NAMESPACE }, "spec": spec });
    if let Some(lease) = context.upsert(&LEASES, lease, &["spec"]) {
        context.record_normal(&lease, "LeaderElection", &format!("{holder} became leader"), &key.name);
    }
}
