//! Simulated leader election for kube-controller-manager and kube-scheduler. One control-plane node renews each Lease,
//! and another acquires it if the leader's machine goes down.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::context::{Context, is_serving};
use super::read::{Key, fingerprint, int, text};
use super::{Change, Controller};
use crate::machine::Machine;
use crate::store::resources::LEASES;
use crate::store::{Object, clock};

const HOME: &str = "kube-system";
const LEASE_NAMES: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
/// How often a leader renews its Lease (`leader-elect-retry-period`).
const RENEW: Duration = Duration::from_secs(2);

/// Runs leader election for both components. Its work queue keys identify Leases.
#[derive(Default)]
pub struct Leadership {
    renewed: HashMap<String, Instant>,
}

impl Controller for Leadership {
    fn name(&self) -> &'static str {
        "leadership"
    }

    fn begin(&mut self, context: &mut Context) {
        for lease in LEASE_NAMES {
            context.mark(Key::new(HOME, lease));
        }
    }

    fn observe(&mut self, _change: &Change, _desk: &mut Context) {}

    /// Gives each holder a full lease duration again, since no candidate could renew or acquire during the outage.
    fn resume(&mut self, context: &mut Context) {
        self.renewed.clear();
        self.begin(context);
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        if context.stalled_leaders.contains(&key.name) && context.get(&LEASES, key).is_some() {
            return;
        }
        let lease = context.get(&LEASES, key);
        let holder = lease.as_ref().map_or("", |lease| text(lease, "/spec/holderIdentity"));
        let node = holder.split('_').next().unwrap_or_default().to_owned();
        let lives =
            context.machines.get(&node).is_some_and(|m| m.is_control_plane() && is_working(context, m));
        if lives {
            renew(context, key);
            self.renewed.insert(key.name.clone(), Instant::now());
        } else {
            let since = *self.renewed.entry(key.name.clone()).or_insert_with(Instant::now);
            let is_over =
                lease.is_none() || since + context.delay(context.timings.leader_lease) <= Instant::now();
            if is_over && let Some(next) = successor(context, &key.name) {
                take_over(context, key, lease.as_ref(), &next);
                self.renewed.insert(key.name.clone(), Instant::now());
            }
        }
        context.mark_every(key.clone(), RENEW);
    }
}

/// Returns whether the machine is up and its kubelet is running the static pods.
fn is_working(context: &Context, machine: &Machine) -> bool {
    is_serving(machine) && context.kubelets.contains(machine.name())
}

/// Picks a running control-plane node to acquire `lease`, spreading the Leases across nodes.
fn successor(context: &Context, lease: &str) -> Option<String> {
    let able: Vec<&str> =
        context.api_servers().filter(|m| is_working(context, m)).map(Machine::name).collect();
    if able.is_empty() {
        return None;
    }
    let place = LEASE_NAMES.iter().position(|name| *name == lease).unwrap_or_default();
    Some(able[place % able.len()].to_owned())
}

fn identity(node: &str, lease: &str, transitions: i64) -> String {
    let part = |salt: &str| fingerprint(&format!("{node}{lease}{transitions}{salt}"));
    let (a, b, c, d) = (part("a"), part("b"), part("c"), part("d"));
    format!("{node}_{a:08x}-{:04x}-4{:03x}-a{:03x}-{d:08x}{:04x}", b >> 16, b & 0xfff, c & 0xfff, c >> 16)
}

fn renew(context: &Context, key: &Key) {
    let now = clock::micros(context.store.clock().timestamp());
    context.modify(&LEASES, key, |lease| lease["spec"]["renewTime"] = now.into());
}

fn take_over(context: &mut Context, key: &Key, old: Option<&Object>, node: &str) {
    let now = clock::micros(context.store.clock().timestamp());
    let transitions = old.map_or(0, |lease| int(lease, "/spec/leaseTransitions").unwrap_or_default() + 1);
    let holder = identity(node, &key.name, transitions);
    let spec = json!({
        "holderIdentity": holder, "leaseDurationSeconds": 15, "acquireTime": now, "renewTime": now,
        "leaseTransitions": transitions,
    });
    let written = context.modify(&LEASES, key, |lease| lease["spec"] = spec.clone());
    let lease = match written {
        Some(lease) => Some(lease),
        None => context
            .create(&LEASES, json!({ "metadata": { "name": key.name, "namespace": HOME }, "spec": spec })),
    };
    if let Some(lease) = lease {
        context.tell(&lease, "LeaderElection", &format!("{holder} became leader"), &key.name);
    }
}
