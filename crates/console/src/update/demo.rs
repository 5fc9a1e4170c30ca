//! Handles the keys that start a job in the demo.

use super::msg::Effect;
use super::{flash, keys};
use crate::dialogs::{Dialog, confirm};
use crate::input::keymap::Key;
use crate::model::demo::{DemoJob, DemoState, blocking_budget};
use crate::model::watch::UpdateWatch;
use crate::model::{Model, Pane};
use pitstop_domain::{Kind, Level};
use std::time::Duration;

/// How long a job may take to show in the cluster.
const SETUP_TIME: Duration = Duration::from_secs(15);

/// Returns `None` outside the demo, and for any other key.
pub(super) fn handle_key(model: &mut Model, key: Key) -> Option<Vec<Effect>> {
    model.setup.demo.as_ref()?;
    let job = [DemoJob::Update, DemoJob::BlockedDrain].into_iter().find(|job| key == Key::char(job.key()))?;
    if let Some(reason) =
        job.obstacle(model).or(is_setting_up(model).then_some("the last job is still starting"))
    {
        flash(model, Level::Warn, reason);
        return Some(Vec::new());
    }

    model.open = None;
    model.demo = DemoState { requested: Some(model.now), awaits_block: job == DemoJob::BlockedDrain };
    match job {
        DemoJob::Update => {
            // The nodes of the earlier jobs would count as the start of this update.
            model.watch = UpdateWatch::default();
            keys::focus(model, Pane::WatchedUpdate);
            flash(model, Level::Info, "Press F to have this update's block resolved, or B once it is stuck");
        }
        DemoJob::BlockedDrain => {
            keys::focus(model, Pane::Nodes);
            flash(
                model,
                Level::Info,
                format!("Deploying {}, whose PDB allows no eviction", blocking_budget()),
            );
        }
    }
    Some(vec![Effect::Demo(job)])
}

fn is_setting_up(model: &Model) -> bool {
    model.demo.requested.is_some_and(|at| model.now.since(at) < SETUP_TIME)
}

/// Starts the blocked drain once its pod is Ready.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    if !model.demo.awaits_block || !model.dialogs.is_empty() || model.editing.is_some() {
        return Vec::new();
    }

    let cluster = &model.known.cluster;
    let budget = blocking_budget();
    let is_counted = cluster.budgets().get(&budget).is_some_and(|row| row.healthy > 0);
    let pod = cluster
        .pods()
        .covered_by(&budget)
        .iter()
        .find(|pod| pod.has_ready_condition && pod.is_active() && is_counted);
    let Some(node) = pod.and_then(|pod| pod.node.clone()) else {
        if !is_setting_up(model) {
            model.demo = DemoState::default();
            flash(model, Level::Warn, format!("{budget} did not start in this scenario; see :ns demo"));
        }
        return Vec::new();
    };

    model.demo = DemoState::default();
    model.flash = None;
    model.lists.nodes.selected = Some(node.clone());
    confirm::open(model, Kind::Drain, Some(node));

    // The key has requested a blocked drain, so the demo confirms it. A refusal stays on the screen.
    let Some(Dialog::Confirm(mut dialog)) = model.dialogs.pop_if(|it| matches!(it, Dialog::Confirm(_)))
    else {
        return Vec::new();
    };
    dialog.prompt.typed = dialog.name_starting_with("").unwrap_or_default().into();
    confirm::submit::start(model, *dialog)
}
