//! Fetches the cluster state and predicts the outcome of a drain, without changing anything.

pub use super::forecast_text::{describe_pod, format_pod_line, summarize_pods};

use super::asides::{Asides, WantedAsides};
use crate::setup::overrides::Overrides;
use futures::{FutureExt, StreamExt};
use pitstop_backend::clock::now;
use pitstop_backend::progress::{Meter, Progress};
use pitstop_backend::{Cluster, Error};
use pitstop_domain::TableKind;
use pitstop_domain::cluster::feed::apply;
use pitstop_domain::cluster::inspection::{EvictionAnswers, Inspection};
use pitstop_domain::cluster::kept_answers::KeptAnswers;
use pitstop_domain::cluster::scheduling::VolumeRow;
use pitstop_domain::forecast::drain::{
    ForecastInput, Forecaster, NodeForecast, needs_inspection, uncounted_ready_pods,
};
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::health::acceptance::Acceptances;
use pitstop_domain::health::drain_findings::{AppFinding, blocking_findings, findings};
use pitstop_domain::{
    BudgetRow, ClusterState, Delta, DrainOptions, DrainVerdict, FailureKind, Forecast, GateId, NodeName,
    Observation, PodRow, Pods, Replacement, Severity, StepKind, Table, WebhookBackends,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a PDB's status may lag behind its spec before it counts as unknown. A working disruption
/// controller needs far less.
const STATUS_SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// The most nodes whose pods are inspected while all pods are listed, because each needs a request.
const MAX_EARLY_NODES: usize = 5;

/// The most nodes that are simulated together, which bounds the memory for a large roll. Each batch of waves
/// starts from the current placement, and every node is forecast again before its drain.
const MAX_BATCH_NODES: usize = 500;

/// The pods that were inspected, and the result.
type EarlyInspection = (Vec<PodRow>, Inspection);

/// The predicted outcome of draining a set of nodes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DrainForecast {
    pub nodes: Vec<NodeForecast>,
    /// One sentence for each piece of data that could not be read.
    pub gaps: Vec<String>,
    /// One sentence for each volume that fails to detach, and for each annotation that accepts nothing.
    pub warnings: Vec<String>,
    /// The names of the nodes' VolumeAttachments that fail to detach.
    pub stuck_attachments: BTreeSet<String>,
    pub cluster: Box<ClusterState>,
    pub inspection: Inspection,
    pub webhooks: WebhookBackends,
    pub missing_daemonsets: BTreeSet<(String, String)>,
    pub(crate) asides: Asides,
}

impl DrainForecast {
    /// Returns what this forecast was made from, for further ones.
    pub(crate) fn input(&self) -> ForecastInput<'_> {
        ForecastInput {
            missing_daemonsets: self.missing_daemonsets.clone(),
            admission: self.webhooks.clone(),
            inspection: self.inspection.clone(),
            ..ForecastInput::from_state(&self.cluster, now())
        }
    }

    /// Returns the combined verdict of all nodes.
    pub fn verdict(&self) -> DrainVerdict {
        DrainVerdict::combine(self.nodes.iter().map(|node| &node.verdict))
    }

    /// Returns whether a PDB blocks only because its status does not count a Ready pod yet.
    pub(crate) fn has_lagging_budget(&self) -> bool {
        let DrainVerdict::Blocked { by: blocks } = self.verdict() else { return false };
        let mut budgets =
            blocks.iter().filter_map(|block| self.cluster.budgets().get(block.budget.as_ref()?));
        budgets.any(|budget| uncounted_ready_pods(&self.cluster, budget).is_some())
    }

    /// Returns the warnings and the gaps.
    pub fn notes(&self) -> Vec<String> {
        [&self.warnings[..], &self.gaps].concat()
    }

    /// Iterates over the forecasts of all pods.
    pub fn pods(&self) -> impl Iterator<Item = &Forecast> {
        self.nodes.iter().flat_map(|node| &node.pods)
    }

    /// Returns whether a replacement needs a node that an autoscaler is assumed to add.
    pub fn needs_node(&self) -> bool {
        self.pods().any(|pod| pod.replacement == Replacement::NewNode)
    }

    /// Has `overrides` answer for the findings that a wildcard, an option or an annotation accepts.
    pub(crate) fn grant(&self, overrides: &Overrides, options: &DrainOptions) -> Acceptances<'_> {
        let accepted = overrides.acceptances(options, &self.inspection.kept_answers);
        overrides.grant(self.pods().flat_map(Forecast::possible_findings), &accepted);
        accepted
    }

    /// Lets the last pods leave whose outage is accepted, and refuses the pods whose `emptyDir` is not.
    pub(crate) fn apply(&mut self, overrides: &Overrides, options: &DrainOptions) {
        self.grant(overrides, options);
        let accepted = overrides.acceptances(options, &self.inspection.kept_answers);
        for node in &mut self.nodes {
            node.apply(&accepted);
        }
    }

    /// Returns whether any finding would stop an unattended run.
    pub fn has_findings(&self) -> bool {
        self.first_blocker().is_some()
    }

    /// Returns a hint for a single-node cluster, where the pods have no other node to move to regardless of
    /// PDBs.
    pub fn single_node_hint(&self) -> Option<String> {
        let hint = "no other node can run the pods; use --no-drain to reboot without evicting them";
        (self.cluster.nodes.len() == 1).then(|| hint.to_owned())
    }

    /// Describes the first finding that stops a run confirmed with `--yes`.
    pub fn first_blocker(&self) -> Option<String> {
        blocking_findings(&self.nodes).next()
    }

    /// Like [`Self::first_blocker`], without the harm that is accepted for an application.
    pub(crate) fn first_open_blocker(&self, accepted: &Overrides) -> Option<String> {
        let is_accepted =
            |name: &GateId| matches!(name, GateId::Scoped(_)) && accepted.contains(name, StepKind::Predict);
        let mut found = findings(&self.nodes).into_iter();
        found.find(|(name, _)| name.weight() > Severity::Advisory && !is_accepted(name)).map(|(_, text)| text)
    }
}

/// Predicts the outcome of draining `targets` together.
pub async fn forecast(
    cluster: &Cluster,
    targets: &[NodeName],
    options: &DrainOptions,
) -> Result<DrainForecast, Error> {
    forecast_in_waves(cluster, &[targets.to_vec()], options).await
}

/// Predicts the outcome of draining nodes in waves.
///
/// The nodes of a wave stay cordoned until the whole wave is drained, and return before the next wave starts.
/// Each wave finds the pods where earlier waves moved them.
pub async fn forecast_in_waves(
    cluster: &Cluster,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
) -> Result<DrainForecast, Error> {
    let nodes = waves.concat();
    Box::pin(forecast_inspecting(cluster, waves, Depth::of_plan(&nodes), options)).await
}

/// What a forecast asks the API server about the pods, besides listing them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Depth<'a> {
    /// The nodes for whose pods references and admission are checked.
    pub inspected: &'a [NodeName],
    /// The node that is drained next. Only its evictions get a dry run, which some webhooks count as real.
    pub next: Option<&'a NodeName>,
    /// Whether the volumes that need consent are measured.
    pub shows_sizes: bool,
    /// Set if the drain has begun.
    pub drain: Option<&'a InProgress>,
    /// A state that has just been read for the same decision. Its pods and volumes are not listed again.
    pub known: Option<&'a ClusterState>,
    pub asides: WantedAsides<'a>,
}

impl<'a> Depth<'a> {
    /// Returns the depth for a plan that drains `nodes` in this order.
    pub(crate) fn of_plan(nodes: &'a [NodeName]) -> Self {
        Self { inspected: nodes, next: nodes.first(), shows_sizes: true, ..Self::default() }
    }
}

/// What a drain knows that the cluster does not show.
pub(crate) struct InProgress {
    /// The pods whose replacements may not exist yet.
    pub just_evicted: Vec<PodRow>,
    /// The nodes that the roll's other runs have.
    pub siblings: BTreeSet<NodeName>,
}

impl InProgress {
    /// Adds the `siblings` that are cordoned to `own`, because their pods compete for the same capacity.
    /// Each drain gets the same order.
    fn with_siblings(&self, own: &[NodeName], state: &ClusterState) -> Vec<NodeName> {
        let is_cordoned = |node: &&NodeName| state.nodes.get(*node).is_some_and(|row| row.cordoned);
        let mut nodes: Vec<NodeName> =
            own.iter().chain(self.siblings.iter().filter(is_cordoned)).cloned().collect();
        if nodes.len() > own.len() {
            nodes.sort();
        }
        nodes
    }
}

/// Like [`forecast`], for a node whose drain is not next.
pub(crate) async fn forecast_later(
    cluster: &Cluster,
    node: &NodeName,
    options: &DrainOptions,
) -> Result<DrainForecast, Error> {
    let depth = Depth { inspected: std::slice::from_ref(node), ..Depth::default() };
    Box::pin(forecast_inspecting(cluster, &[vec![node.clone()]], depth, options)).await
}

/// Like `forecast_in_waves`, to the given depth.
pub(crate) async fn forecast_inspecting(
    cluster: &Cluster,
    waves: &[Vec<NodeName>],
    depth: Depth<'_>,
    options: &DrainOptions,
) -> Result<DrainForecast, Error> {
    let Depth { inspected, drain, known, .. } = depth;
    let targets: Vec<NodeName> = waves.concat();
    let pods = async {
        match known {
            Some(state) => (Ok(state.pods().clone()), None),
            None => list_pods_and_inspect(cluster, inspected, options).boxed().await,
        }
    };
    let (nodes, (pods, early), budgets, attachments, autoscaling) = futures::join!(
        cluster.list_node_objects_cached(),
        pods,
        cluster.list_budgets(),
        cluster.list_attachments(&targets),
        cluster.read_autoscaling(false).boxed()
    );

    let mut state = ClusterState::from_nodes(nodes?);
    let pods = pods?;
    let mut budgets = budgets?;
    let target_pods: Vec<&PodRow> =
        targets.iter().flat_map(|node| pods.on_node(node)).map(|pod| &**pod).collect();
    let sizes = depth.shows_sizes.then(|| cluster.measure_volumes(target_pods.iter().copied()));
    if has_stale_budget(&budgets, &target_pods) {
        budgets = wait_for_budget_status(cluster, budgets, &target_pods).await;
    }
    state.autoscaling = Some(autoscaling?.into());
    state.set_pods(pods.clone());
    state.set_budgets(budgets);

    let has_claims = target_pods.iter().any(|pod| !pod.claims.is_empty());
    // An autoscaler would also destroy a volume whose pod has left already.
    let needs_volumes = has_claims || state.find_autoscaler().is_some();
    let has_jobs = target_pods.iter().any(|pod| pod.owner_kind() == "Job");
    let (mut notes, mut job_notes) = (Vec::new(), Vec::new());
    let (storage, jobs, lost_daemonsets, inspected_pods, asides) = futures::join!(
        read_storage(cluster, needs_volumes, known, &mut notes).boxed(),
        fetch_optional(has_jobs, cluster.list_jobs(), "could not check Job retry limits", &mut job_notes)
            .boxed(),
        find_missing_daemonsets(cluster, &target_pods).boxed(),
        inspect_to_depth(cluster, &pods, early, depth, options).boxed(),
        Asides::read(cluster, &state, depth.asides, options).boxed()
    );
    let jobs = jobs?.map(|rows| Observation::Jobs(Delta::Reset(rows)));
    for observation in storage?.into_iter().chain(jobs) {
        state.observe(observation);
    }
    let lost_daemonsets = lost_daemonsets?;
    let (mut inspection, admission, inspection_notes) = inspected_pods?;

    let mut warnings = Vec::new();
    let sentences = if attachments.is_ok() { &mut warnings } else { &mut notes };
    let stuck_attachments = crate::check::attachments::note_stuck(attachments, has_claims, sentences);
    notes.extend(job_notes.into_iter().chain(inspection_notes));

    super::autoscaling::add_decisions(cluster, &mut state).boxed().await?;
    if options.surge {
        inspection.scaling = super::scaling::read_all(cluster, &state, inspected, options).boxed().await?;
    }

    if let Some(sizes) = sizes {
        inspection.volume_sizes = sizes.await;
    }
    let input = ForecastInput {
        cluster: &state,
        missing_daemonsets: lost_daemonsets,
        admission,
        inspection,
        is_paced: true,
        just_evicted: drain.map(|drain| drain.just_evicted.clone()),
        now: now(),
    };

    let nodes = match drain {
        Some(drain) => simulate(&input, &[drain.with_siblings(&targets, &state)], options),
        None => simulate(&input, waves, options),
    };
    if nodes.iter().flat_map(|node| &node.pods).any(Forecast::may_lack_capacity) {
        notes.extend_from_slice(state.unread_limits());
    }
    let ForecastInput { mut inspection, admission: webhooks, missing_daemonsets, .. } = input;
    // A drain has cleared the emptyDir volumes before its first eviction.
    let options = &DrainOptions {
        delete_emptydir_data: options.delete_emptydir_data || drain.is_some(),
        ..options.clone()
    };
    inspection.kept_answers = read_kept_answers(cluster, &state, &nodes, options).boxed().await?;
    warnings.extend(inspection.kept_answers.notes.iter().cloned());
    Ok(DrainForecast {
        nodes,
        gaps: notes,
        warnings,
        stuck_attachments,
        cluster: Box::new(state),
        inspection,
        webhooks,
        missing_daemonsets,
        asides,
    })
}

/// Inspects the pods, unless `early` has done that. Also returns the webhooks, and a note for each gap.
async fn inspect_to_depth(
    cluster: &Cluster,
    pods: &Pods,
    early: Option<EarlyInspection>,
    Depth { inspected, next, .. }: Depth<'_>,
    options: &DrainOptions,
) -> Result<(Inspection, WebhookBackends, Vec<String>), Error> {
    let mut inspection = match early {
        Some((rows, inspection)) if is_same_set(&rows, &pods_to_inspect(pods, inspected, options)) => {
            inspection
        }
        _ => inspect(cluster, pods, inspected, options).await?,
    };
    cluster.inspect_namespaces(&mut inspection, pods).boxed().await?;

    // The inspection has usually read the webhooks, which are cached.
    let mut notes = Vec::new();
    let note = "could not identify admission webhook pods";
    let admission =
        fetch_optional(true, cluster.fetch_admission(), note, &mut notes).await?.unwrap_or_default();
    if let Some(node) = next
        && admission.covers_evictions
    {
        inspection.evictions = try_evictions(cluster, pods, node, options).boxed().await?;
    }
    notes.extend(inspection.notes.iter().chain(&inspection.evictions.note).cloned());
    Ok((inspection, admission, notes))
}

/// Reads the kept answers of the pods with a finding that neither `options` nor the configuration accept.
pub(crate) async fn read_kept_answers(
    cluster: &Cluster,
    state: &ClusterState,
    nodes: &[NodeForecast],
    options: &DrainOptions,
) -> Result<KeptAnswers, Error> {
    let configured = cluster.configured_answers();
    let accepted = Acceptances::new(&BTreeMap::new(), options, &configured);
    // Whether a kept answer may accept an outage depends on what the application serves, which must be read.
    let is_open = |finding: AppFinding<'_>| finding.harm.volumes().is_empty() || !accepted.covers(&finding);
    let open = nodes.iter().flat_map(|node| &node.pods).filter(|pod| pod.possible_findings().any(is_open));
    let rows: Vec<&PodRow> = open.filter_map(|pod| state.pods().rows().get(&pod.pod)).collect();
    cluster.read_acceptances(&rows).await
}

fn simulate(input: &ForecastInput<'_>, waves: &[Vec<NodeName>], options: &DrainOptions) -> Vec<NodeForecast> {
    let widest = waves.iter().map(Vec::len).max().unwrap_or(1).max(1);
    let total = waves.iter().map(Vec::len).sum();
    let is_large = total > MAX_BATCH_NODES;
    let batch_size = if is_large { MAX_BATCH_NODES / widest } else { waves.len() };
    let mut forecaster = Forecaster::new(input);
    let meter = Meter::default();
    let mut nodes = Vec::new();
    for batch in waves.chunks(batch_size.max(1)) {
        meter.report(Progress::Forecasts { done: nodes.len(), total });
        nodes.extend(forecaster.forecast_in_waves(batch, options));
    }
    nodes
}

/// Checks what evicting the pods on `nodes` would destroy, and whether their replacements could start.
pub(crate) async fn inspect(
    cluster: &Cluster,
    pods: &Pods,
    nodes: &[NodeName],
    options: &DrainOptions,
) -> Result<Inspection, Error> {
    let rows = pods_to_inspect(pods, nodes, options);
    Box::pin(cluster.inspect_pods(&rows)).await
}

/// Sends a dry run of each eviction that the drain would request, if a webhook covers evictions.
pub(crate) async fn try_evictions(
    cluster: &Cluster,
    pods: &Pods,
    node: &NodeName,
    options: &DrainOptions,
) -> Result<EvictionAnswers, pitstop_backend::Error> {
    if options.disable_eviction {
        return Ok(EvictionAnswers::default());
    }
    let rows = pods_to_inspect(pods, std::slice::from_ref(node), options);
    let evicted: Vec<_> = rows.into_iter().filter(PodRow::is_active).map(|pod| pod.key).collect();
    cluster.try_evictions(&evicted).await
}

fn pods_to_inspect(pods: &Pods, nodes: &[NodeName], options: &DrainOptions) -> Vec<PodRow> {
    let at = now();
    // Only a limited number of workloads is inspected, so the pods of later nodes matter only for their
    // volumes.
    let (first, later) = nodes.split_at(nodes.len().min(MAX_BATCH_NODES));
    let with_claims = later.iter().flat_map(|node| pods.on_node(node)).filter(|pod| !pod.claims.is_empty());
    (first.iter().flat_map(|node| pods.on_node(node)).chain(with_claims))
        .filter(|pod| {
            (!options.expects_completion(pod, at) || !pod.claims.is_empty())
                && needs_inspection(pod, &classify(pod, options, true, at))
        })
        .map(|pod| PodRow::clone(pod))
        .collect()
}

fn is_same_set(first: &[PodRow], second: &[PodRow]) -> bool {
    first.len() == second.len() && first.iter().all(|row| second.contains(row))
}

/// Lists all pods. On a large cluster, inspects the pods on `nodes` in the meantime.
async fn list_pods_and_inspect(
    cluster: &Cluster,
    nodes: &[NodeName],
    options: &DrainOptions,
) -> (Result<Pods, Error>, Option<EarlyInspection>) {
    let mut list = cluster.list_pods().boxed();
    if nodes.is_empty() || nodes.len() > MAX_EARLY_NODES {
        return (list.await, None);
    }
    tokio::select! {
        biased;
        pods = &mut list => return (pods, None),
        () = cluster.wait_for_long_list() => {}
    }
    let (pods, early) = futures::join!(list, list_and_inspect(cluster, nodes, options).boxed());
    // After an error, the caller inspects the pods again and reports it.
    (pods, early.ok())
}

/// Lists only the pods on `nodes`, and inspects them.
async fn list_and_inspect(
    cluster: &Cluster,
    nodes: &[NodeName],
    options: &DrainOptions,
) -> Result<EarlyInspection, Error> {
    let mut listed: Vec<PodRow> = Vec::new();
    for node in nodes {
        listed.extend(cluster.list_pods_on_node(node).await?);
    }
    let pods: Pods = listed.into_iter().collect();
    let rows = pods_to_inspect(&pods, nodes, options);
    let inspection = Box::pin(cluster.inspect_pods(&rows)).await?;
    Ok((rows, inspection))
}

fn has_stale_budget(budgets: &[BudgetRow], target_pods: &[&PodRow]) -> bool {
    budgets.iter().any(|budget| !budget.is_current() && target_pods.iter().any(|pod| budget.covers(pod)))
}

async fn wait_for_budget_status(
    cluster: &Cluster,
    budgets: Vec<BudgetRow>,
    target_pods: &[&PodRow],
) -> Vec<BudgetRow> {
    let deadline = Instant::now() + STATUS_SYNC_TIMEOUT;
    let mut table: Table<BudgetRow> = budgets.into_iter().collect();
    let mut feed = cluster.watch_budgets();
    while let Ok(Some(Ok(delta))) = timeout_at(deadline, feed.next()).await {
        apply(&mut table, delta);
        let rows: Vec<BudgetRow> = table.values().cloned().collect();
        if !has_stale_budget(&rows, target_pods) {
            return rows;
        }
    }
    table.values().cloned().collect()
}

/// Reads the volumes if they are needed, and the nodes' limits if any volume counts toward one.
async fn read_storage(
    cluster: &Cluster,
    is_needed: bool,
    known: Option<&ClusterState>,
    notes: &mut Vec<String>,
) -> Result<Vec<Observation>, Error> {
    let list = async {
        match known.filter(|state| state.is_available(TableKind::Volumes)) {
            Some(state) => Ok(state.volumes.values().cloned().collect()),
            None => cluster.list_volumes().await,
        }
    };
    let note = "could not check volume node affinity";
    let Some(volumes) = fetch_optional::<Vec<VolumeRow>>(is_needed, list, note, notes).await? else {
        return Ok(Vec::new());
    };

    let are_attached = volumes.iter().any(|volume| volume.driver.is_some());
    let note = "could not check node volume limits";
    let slots = fetch_optional(are_attached, cluster.list_csi_nodes(), note, notes).await?;
    let mut observations = vec![Observation::Volumes(Delta::Reset(volumes))];
    observations.extend(slots.map(|rows| Observation::Slots(Delta::Reset(rows))));
    Ok(observations)
}

/// Awaits `rows` if `is_needed` is set. If listing them is forbidden, adds a note and returns `None`.
pub(crate) async fn fetch_optional<R: Default>(
    is_needed: bool,
    rows: impl Future<Output = Result<R, Error>>,
    note: &str,
    notes: &mut Vec<String>,
) -> Result<Option<R>, Error> {
    if !is_needed {
        return Ok(Some(R::default()));
    }
    match rows.await {
        Ok(rows) => Ok(Some(rows)),
        Err(error) if error.kind == FailureKind::Forbidden => {
            notes.push(format!("{note}: {error}"));
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

async fn find_missing_daemonsets(
    cluster: &Cluster,
    target_pods: &[&PodRow],
) -> Result<BTreeSet<(String, String)>, Error> {
    let owners: BTreeSet<(String, String)> = target_pods
        .iter()
        .filter(|pod| pod.is_daemon())
        .filter_map(|pod| Some((String::from(&pod.key.namespace), String::from(&pod.owner.as_ref()?.name))))
        .collect();
    let mut missing = BTreeSet::new();
    for (namespace, name) in owners {
        if !cluster.daemonset_exists(&namespace, &name).await? {
            missing.insert((namespace, name));
        }
    }
    Ok(missing)
}
