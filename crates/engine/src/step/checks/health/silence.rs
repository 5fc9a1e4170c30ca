//! Silences the alerts of the node under maintenance.
//!
//! A silence is short and is renewed in the background, so it expires soon after pitstop is killed. Its
//! comment holds the run ID, by which a resumed run finds it. A failure to silence is reported but never
//! stops a run.

use crate::context::{Direction, RunContext, StepContext};
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::monitoring::{Alertmanager, Silence};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Change, NodeName, NodeRow, Plan, RunView, Stamp, StepKind};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// The longest that Alertmanager may delay a step or the end of a run.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Allows for the rounding of timestamps.
const END_TOLERANCE: Duration = Duration::from_secs(1);

fn alertmanager(run: &RunContext) -> Option<Alertmanager<'_>> {
    let monitoring = &run.backends.settings.service.health.monitoring;
    if monitoring.silence { monitoring.alertmanager(&run.backends.cluster) } else { None }
}

/// Returns how long a silence lasts without a renewal.
fn lifetime(run: &RunContext) -> Duration {
    run.backends.settings.timing.lease * 2
}

/// Returns the node whose alerts are silenced during step `index`: from the cordon of a reboot to its end,
/// and otherwise during the drain or the power action.
fn silenced_node(plan: &Plan, index: usize) -> Option<&NodeName> {
    let step = plan.steps.get(index)?;
    let cordon = plan.steps[..=index].iter().find(|step| step.kind == StepKind::Cordon);
    match cordon {
        Some(cordon) if plan.kind.rules().reboots => cordon.node.as_ref(),
        _ if matches!(step.kind, StepKind::Drain | StepKind::Power) => step.node.as_ref(),
        _ => None,
    }
}

/// Starts or ends silences as the step requires.
pub(crate) async fn update(ctx: &StepContext) {
    if alertmanager(&ctx.shared).is_none() {
        return;
    }

    let wanted = silenced_node(&ctx.shared.plan, ctx.index);
    let active = ctx.shared.silencer.0.lock().as_ref().map(|(node, _)| node.clone());
    if active.as_ref() == wanted {
        return;
    }

    if active.is_some() {
        end_silences(ctx).await;
    }

    let Some(node) = wanted else { return };
    let mut renewal = Renewal { node: node.clone(), row: None, ends: BTreeMap::new(), is_failing: false };
    let change = Change::Silence(node.clone());
    let request = within_limit(Box::pin(renewal.renew(&ctx.shared)));
    if ctx.begin_changes(std::slice::from_ref(&change), Direction::Apply).await.is_err() {
        // The step reports why the run cannot make changes.
        return;
    }

    let result = request.await;
    ctx.record_result(&change, &result);
    renewal.report(&ctx.shared, ctx.index, result).await;
    let task = tokio::spawn(renewal.run(Arc::downgrade(&ctx.shared)));
    *ctx.shared.silencer.0.lock() = Some((node.clone(), AbortOnDropHandle::new(task)));
}

/// Ends the run's silences, including those of an earlier process. Those of a run that was taken over are
/// only released.
pub(crate) async fn end_silences(ctx: &StepContext) {
    let run = &*ctx.shared;
    let active = run.silencer.0.lock().take().map(|(node, _)| node);
    let last_silenced = |view: &RunView| {
        let started = view.steps.iter().enumerate().filter(|(_, step)| step.attempts > 0);
        started.filter_map(|(index, _)| silenced_node(&run.plan, index)).next_back().cloned()
    };
    let Some(client) = alertmanager(run) else { return };
    if is_taken_over(run) {
        return;
    }
    let Some(node) = active.or_else(|| run.events.with_view(last_silenced).flatten()) else { return };

    let work = async {
        let mut silences = client.list_silences_of(&run.run).await?;
        silences.retain(|silence| !silence.is_expired());
        if silences.is_empty() {
            return Ok(false);
        }

        let change = Change::Unsilence(node.clone());
        ctx.begin_changes(std::slice::from_ref(&change), Direction::Revert).await?;

        let mut result = Ok(());
        for silence in &silences {
            result = result.and(client.expire_silence(&run.permit, &node, silence).await);
        }
        ctx.record_result(&change, &result);
        result.map(|()| true)
    };

    match within_limit(Box::pin(work)).await {
        Ok(false) => {}
        Ok(true) => ctx.note(format!("ended the silences of {node}")).await,
        Err(error) => {
            let lifetime = format_duration(lifetime(run));
            ctx.warn(format!("any silences of {node} expire within {lifetime}; {error}")).await;
        }
    }
}

fn is_taken_over(run: &RunContext) -> bool {
    run.renewer().is_some_and(|renewer| renewer.new_owner().is_some())
}

async fn within_limit<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| Error::timeout("reach", "Alertmanager", "no response", TIME_LIMIT);
    tokio::time::timeout(TIME_LIMIT, work).await.map_err(late)?
}

/// Returns the configured silences for a node, with `None` for each that cannot be built for it.
fn wanted_silences(run: &RunContext, row: &NodeRow) -> Vec<Option<Silence>> {
    let settings = &run.backends.settings;
    let rules = &settings.service.health.monitoring.silence_rules;
    if rules.is_empty() {
        return Silence::for_node(row, &run.run, &settings.holder).map(Some).into();
    }
    rules.iter().map(|rule| Silence::for_rule(rule, row, &run.run, &settings.holder)).collect()
}

/// Keeps the silences of one node alive.
struct Renewal {
    node: NodeName,
    row: Option<NodeRow>,
    /// The end that this process last set for each silence, by ID.
    ends: BTreeMap<String, Stamp>,
    is_failing: bool,
}

impl Renewal {
    async fn run(mut self, run: Weak<RunContext>) {
        while let Some(interval) = run.upgrade().map(|run| lifetime(&run) / 6) {
            tokio::time::sleep(interval).await;
            let Some(run) = run.upgrade().filter(|run| !is_taken_over(run)) else { return };
            let result = Box::pin(self.renew(&run)).await;
            let step = run.events.with_view(RunView::current).flatten().unwrap_or(0);
            self.report(&run, step, result).await;
        }
    }

    /// Extends the run's silences and creates the missing ones. Returns the IDs that are new to this process.
    ///
    /// A silence that someone has ended early is not created again.
    async fn renew(&mut self, run: &RunContext) -> Result<Vec<String>, Error> {
        let Some(client) = alertmanager(run) else { return Ok(Vec::new()) };
        let row = match self.row.clone() {
            Some(row) => row,
            None => self.row.insert(run.backends.cluster.fetch_node_object(&self.node).await?).clone(),
        };
        let stored = client.list_silences_of(&run.run).await?;

        let mut added = Vec::new();
        let wanted = wanted_silences(run, &row);
        for new in wanted.iter().flatten() {
            let same: Vec<&Silence> =
                stored.iter().filter(|silence| silence.has_same_matchers(new)).collect();
            let active: Vec<&Silence> =
                same.iter().copied().filter(|silence| !silence.is_expired()).collect();
            if active.is_empty() && same.iter().any(|silence| self.has_ended_early(silence)) {
                continue;
            }

            let end = now().plus(lifetime(run));
            // Duplicates, which a lost response can leave behind, are not renewed.
            let known = active.iter().find(|silence| self.ends.contains_key(&silence.id));
            let silence = known.or(active.first()).map_or(new, |silence| *silence);
            let id = client.put_silence(&run.permit, &self.node, silence, end).await?;
            if id != silence.id {
                self.ends.remove(&silence.id);
            }
            if self.ends.insert(id.clone(), end).is_none() {
                added.push(id);
            }
        }

        if wanted.iter().any(Option::is_none) {
            return Err(Error::local("create a silence for", &self.node, "it has no address for {address}"));
        }
        Ok(added)
    }

    fn has_ended_early(&self, silence: &Silence) -> bool {
        let ends = silence.end().zip(self.ends.get(&silence.id));
        ends.is_some_and(|(actual, planned)| actual.plus(END_TOLERANCE) < *planned)
    }

    /// Logs new silences, and the first of a series of failures.
    async fn report(&mut self, run: &RunContext, step: usize, result: Result<Vec<String>, Error>) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        match result {
            Ok(ids) if !ids.is_empty() => {
                let text =
                    format!("silenced the alerts of {} (IDs {})", self.node, sanitize(&ids.join(", ")));
                run.events.note(step, text).await;
            }
            Err(error) if !was_failing => {
                run.events
                    .warn(step, format!("the alerts of {} may not be silenced; {error}", self.node))
                    .await;
            }
            _ => {}
        }
    }
}
