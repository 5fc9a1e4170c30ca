//! Console fixtures for rolling updates on a cluster with three control-plane nodes and 47 workers.

use super::cluster::{FIRST_GENERATION, node, pod};
use super::{NOW, ago, send};
use pitstop::console::model::{Model, Setup};
use pitstop::console::update::msg::Msg;
use pitstop::domain::base::ids::{BudgetKey, NodeName};
use pitstop::domain::base::selector::Selector;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::cluster::budget::{Amount, BudgetConstraint, BudgetRow, UnhealthyPolicy};
use pitstop::domain::cluster::feed::{Delta, Liveness, Observation, Source};
use pitstop::domain::cluster::node::{CordonNote, NodeRow, Readiness};
use pitstop::domain::cluster::pod::PodRow;

/// Builds a model by simulating a rolling update. Its clock starts 40 minutes before `NOW`.
struct UpdateBuilder {
    model: Model,
    secs_ago: i64,
}

fn nodes() -> Vec<NodeRow> {
    let workers = (1..=47).map(|number| format!("worker-{number}"));
    let names = (1..=3).map(|number| format!("cp-{number}")).chain(workers);
    names.map(|name| node(&name)).collect()
}

/// Returns the PDB `shop/web`, which requires three healthy pods.
fn budget(healthy: i32) -> BudgetRow {
    BudgetRow {
        key: BudgetKey { namespace: "shop".to_owned().into(), name: "web".to_owned().into() },
        uid: "uid-web".to_owned(),
        demand: BudgetConstraint::MinAvailable(Amount::Pods(3)),
        selector: Selector { labels: [("app", "web")].into(), ..Selector::default() }.into(),
        unhealthy: UnhealthyPolicy::IfHealthyBudget,
        allowed: (healthy - 3).max(0),
        healthy,
        desired: 3,
        expected: healthy,
        generation: 1,
        observed: 1,
        disrupted: Vec::new(),
        sync_failed: None,
    }
}

impl UpdateBuilder {
    fn new() -> Self {
        let mut builder = Self { model: Model::new(Setup::default(), (80, 24), ago(2400)), secs_ago: 2400 };
        let names: Vec<String> = nodes().iter().map(|row| row.name.0.clone().into()).collect();
        let apps =
            names.iter().flat_map(|node_name| (0..3).map(|number| pod("shop", "front", number, node_name)));
        let web = ["worker-3", "worker-4", "worker-20"].map(|node_name| pod("shop", "web", 0, node_name));
        let msgs = [
            Msg::Connected(FIRST_GENERATION, "eu-west-prod-1".to_owned()),
            Msg::Observed(FIRST_GENERATION, Observation::Version("v1.34.2".to_owned())),
            Msg::Observed(FIRST_GENERATION, Observation::Nodes(Delta::Reset(nodes()))),
            Msg::Observed(
                FIRST_GENERATION,
                Observation::Pods(vec![Delta::Reset(apps.chain(web).map(Into::into).collect())]),
            ),
            Msg::Observed(FIRST_GENERATION, Observation::Budgets(Delta::Reset(vec![budget(3)]))),
            Msg::Source(FIRST_GENERATION, Source::Api, Liveness::Live(NOW)),
        ];

        for msg in msgs {
            send(&mut builder.model, msg);
        }
        builder.advance(1);
        builder
    }

    fn advance(&mut self, secs: i64) {
        let until = self.secs_ago - secs;
        while self.secs_ago > until {
            self.secs_ago -= (self.secs_ago - until).min(30);
            send(&mut self.model, Msg::Tick(ago(self.secs_ago)));
        }
        send(&mut self.model, Msg::Source(FIRST_GENERATION, Source::Api, Liveness::Live(ago(self.secs_ago))));
    }

    fn update_node(&mut self, name: &str, change: impl FnOnce(&mut NodeRow, Stamp)) {
        let Some(mut row) = self.model.known.cluster.nodes.get(&NodeName::from(name)).cloned() else {
            return;
        };
        change(&mut row, ago(self.secs_ago));
        send(&mut self.model, Msg::Observed(FIRST_GENERATION, Observation::Nodes(Delta::Upsert(row))));
    }

    fn cordon(&mut self, name: &str) {
        self.update_node(name, |row, at| {
            row.cordoned = true;
            row.cordon = Some(CordonNote {
                run: None,
                holder: "kubectl-cordon".to_owned(),
                since: Some(at),
                reason: None,
                prior_cordoned: None,
            });
        });
    }

    /// Removes up to `limit` pods of `app` from the node.
    fn evict(&mut self, name: &str, app: &str, limit: usize) {
        let is_match = |row: &&PodRow| {
            let is_app = row.labels.get("app").is_some_and(|label| label == app);
            is_app && row.node.as_ref().is_some_and(|node_name| node_name.as_str() == name)
        };
        let rows: Vec<PodRow> =
            self.model.known.cluster.pods().rows().values().filter(is_match).take(limit).cloned().collect();
        let removals = rows.into_iter().map(|row| Delta::Remove(row.into())).collect();
        send(&mut self.model, Msg::Observed(FIRST_GENERATION, Observation::Pods(removals)));
    }

    /// Simulates a full node update: cordon, drain, reboot into the new version and uncordon.
    fn roll_node(&mut self, name: &str) {
        self.cordon(name);
        self.advance(4);
        self.evict(name, "front", 9);
        self.evict(name, "web", 9);
        self.advance(16);
        self.update_node(name, |row, at| {
            row.readiness = Readiness::Unknown;
            row.ready_since = Some(at);
        });
        self.advance(70);

        self.update_node(name, |row, at| {
            row.boot_id = format!("{}-anew", row.boot_id);
            row.version = "v1.35.1".to_owned();
            row.readiness = Readiness::Ready;
            row.ready_since = Some(at);
        });
        self.advance(6);
        self.update_node(name, |row, _| (row.cordoned, row.cordon) = (false, None));
    }

    /// Advances the clock to `NOW`, focuses the rolling update pane and returns the model.
    fn finish(mut self) -> Model {
        self.advance(self.secs_ago);
        super::type_text(&mut self.model, "6");
        self.model
    }
}

/// Returns an update that has finished the control plane and two workers. A third worker is down and a fourth
/// is draining.
pub fn in_progress() -> Model {
    let mut builder = UpdateBuilder::new();
    builder.advance(1860);
    for name in ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2"] {
        builder.roll_node(name);
        builder.advance(6);
    }

    builder.cordon("worker-5");
    builder.evict("worker-5", "front", 9);
    builder.advance(2);
    builder
        .update_node("worker-5", |row, at| (row.readiness, row.ready_since) = (Readiness::Unknown, Some(at)));
    builder.cordon("worker-6");
    builder.evict("worker-6", "front", 1);
    builder.finish()
}

/// Returns an update in which a PDB has blocked the drain of worker-4 for 14 minutes.
pub fn stuck() -> Model {
    let mut builder = UpdateBuilder::new();
    builder.advance(850);
    for name in ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-5"] {
        builder.roll_node(name);
        builder.advance(6);
    }
    builder.advance(80);
    builder.cordon("worker-4");
    builder.evict("worker-4", "front", 9);
    builder.finish()
}

/// Returns the stuck update as announced while another pane has focus.
pub fn announced() -> Model {
    let mut model = stuck();
    model.watch.shows_banner = true;
    super::type_text(&mut model, "1");
    model
}

/// Returns an update that was abandoned after two of the three control-plane nodes.
pub fn stopped() -> Model {
    let mut builder = UpdateBuilder::new();
    builder.roll_node("cp-1");
    builder.advance(5);
    builder.roll_node("cp-2");
    builder.finish()
}

/// Returns a cluster whose control-plane nodes were cordoned ten minutes ago, and not drained.
pub fn cordoned() -> Model {
    let mut builder = UpdateBuilder::new();
    builder.advance(1800);
    for name in ["cp-1", "cp-2", "cp-3"] {
        builder.cordon(name);
    }
    builder.finish()
}

/// Returns a cluster with no update in progress.
pub fn idle() -> Model {
    UpdateBuilder::new().finish()
}
