//! The `next-boot` check, for one host or for many, and the warnings that accompany it.

use crate::check::gate::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_backend::{Cluster, Hosts};
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::cluster::host::HostReadiness;
use pitstop_domain::cluster::host::next_boot::{Difference, NextBoot, Topic};
use pitstop_domain::cluster::host::volume::{HostPathUse, HostVolume};
use pitstop_domain::health::upgrade::kubelet_skew;
use pitstop_domain::{
    Failure, FailureKind, Gate, GateId, NodeName, NodeRow, Offender, Stamp, Verdict, Version,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many of the things that were not checked a line names.
const MAX_UNCHECKED: usize = 4;
/// How many lines of each kind describe a fleet.
const MAX_GROUPS: usize = 5;

impl GateInput {
    /// Returns the comparison of the target's host, if it was made.
    pub(crate) fn next_boot(&self) -> Option<&NextBoot> {
        self.readiness.as_ref()?.as_ref().ok()?.next_boot.as_ref().ok()
    }
}

/// The cluster's volumes that are directories of a node. One list serves all hosts.
pub(super) type HostVolumes = Result<Arc<[HostVolume]>, Failure>;

pub(crate) async fn list_volumes(cluster: &Cluster) -> HostVolumes {
    Ok(Box::pin(cluster.list_host_volumes()).await?.into())
}

/// Reads whether the host can be rebooted. Only the cluster shows whether its next kubelet is supported.
pub(crate) async fn read_readiness(
    cluster: &Cluster,
    hosts: &Hosts,
    row: &NodeRow,
    volumes: HostVolumes,
) -> Result<HostReadiness, Failure> {
    let own = HostVolume::of_node(volumes.as_deref().unwrap_or_default(), row);
    let mut readiness = Box::pin(hosts.check_readiness(row, &own)).await?;
    let Ok(next_boot) = &mut readiness.next_boot else { return Ok(readiness) };
    match volumes {
        Ok(_) => {}
        Err(failure) if failure.kind == FailureKind::Forbidden => {
            next_boot.unchecked.insert("the mounts of volumes (your role may not list them)".to_owned());
        }
        Err(failure) => return Ok(HostReadiness { next_boot: Err(failure), ..readiness }),
    }

    if !next_boot.manual_mounts.is_empty() {
        match Box::pin(cluster.list_host_paths(&row.name)).await {
            Ok(uses) => stop_for_used_mounts(next_boot, &uses),
            Err(error) => return Ok(HostReadiness { next_boot: Err(error.into()), ..readiness }),
        }
    }

    let current = Version::parse_lenient(&row.version).map(|version| version.minor);
    let Some(next) = next_boot.next_kubelet.filter(|next| Some(next.minor) != current) else {
        return Ok(readiness);
    };

    match Box::pin(cluster.list_components(&[])).await {
        Ok(components) => {
            if let Some(violation) = kubelet_skew(&components, &row.name, next) {
                let text = format!("will start as {next}, which is {violation}");
                let hint = format!("install kubelet {} again, and hold the package", row.version);
                let fault = Difference::new(Topic::Unit, "the kubelet", &text, &hint);
                next_boot.differences.insert(0, Difference { is_fatal: true, ..fault });
            }
        }
        Err(error) => readiness.next_boot = Err(error.into()),
    }
    Ok(readiness)
}

/// Turns the warning about a mount that does not return into a stop, if a pod uses that mount.
fn stop_for_used_mounts(next_boot: &mut NextBoot, uses: &[HostPathUse]) {
    for difference in &mut next_boot.differences {
        if !difference.is_fatal
            && next_boot.manual_mounts.contains(&difference.subject)
            && let Some(pod) = HostPathUse::find_user(uses, difference.subject.as_ref())
        {
            difference.text += &format!("; {pod} uses it");
            difference.is_fatal = true;
        }
    }
    next_boot.differences.sort_by_key(|difference| !difference.is_fatal);
}

fn offenders(node: &NodeName, next_boot: &NextBoot) -> Vec<Offender> {
    let mut offenders = Vec::new();
    for difference in next_boot.fatal() {
        // A file has the same name on every node, and findings are merged by name.
        let subject = format!("{node}: {}", difference.subject);
        offenders.push(
            Offender::new("NextBoot", subject, &difference.text).hint(&difference.hint).on_node(Some(node)),
        );
    }
    offenders
}

pub(in crate::check::gate) fn check(input: &GateInput) -> RuleResult {
    // `host-ready` reports a host that should have been read, and cannot be accepted.
    let (Some(node), Some(Ok(readiness))) = (&input.node, &input.readiness) else {
        return not_applicable("the host was not read");
    };
    let next_boot = readiness.next_boot.as_ref().map_err(Clone::clone)?;

    let evidence = [next_boot.warnings(), notes(next_boot)].concat().join("; ");
    pass_if_empty(offenders(node, next_boot), evidence)
}

/// States the scope of a comparison, and what has changed on the host.
pub(crate) fn notes(next_boot: &NextBoot) -> Vec<String> {
    let changed = next_boot.facts.list_pending().map(|list| format!("changed since its boot: {list}"));
    std::iter::once(next_boot.scope(MAX_UNCHECKED)).chain(changed).collect()
}

/// The comparisons of several hosts.
#[derive(Debug, Clone, Default)]
pub struct NextBoots(pub BTreeMap<NodeName, Result<NextBoot, Failure>>);

impl NextBoots {
    /// Returns the comparison of the target's host alone.
    pub(crate) fn of_target(input: &GateInput) -> Self {
        Self(input.node.clone().zip(input.next_boot().cloned().map(Ok)).into_iter().collect())
    }

    fn read(&self) -> impl Iterator<Item = (&NodeName, &NextBoot)> {
        self.0.iter().filter_map(|(node, result)| Some((node, result.as_ref().ok()?)))
    }

    /// Returns the result for all hosts, or `None` if there are none.
    pub fn gate(&self, at: Stamp) -> Option<Gate> {
        self.0.first_key_value()?;
        let offenders: Vec<Offender> =
            self.read().flat_map(|(node, next_boot)| offenders(node, next_boot)).collect();
        if offenders.is_empty()
            && let Some(failure) = self.0.values().find_map(|result| result.as_ref().err())
        {
            return Some(GateId::NextBoot.gate(Verdict::Unknown, failure.to_line(), at));
        }

        let evidence = [self.warnings(), self.notes()].concat().join("; ");
        Some(GateId::NextBoot.result(offenders, evidence, at))
    }

    /// Describes each difference that stops no run, once for all the hosts that have it.
    pub fn warnings(&self) -> Vec<String> {
        let groups = self.group(NextBoot::warnings);
        groups.iter().map(|(text, nodes)| format!("next boot of {}: {text}", abbreviate(nodes, 3))).collect()
    }

    /// States what the SSH user's permissions have left unchecked.
    pub fn permission_gaps(&self) -> Vec<String> {
        let groups = self.group(|next_boot| {
            let has_gap = next_boot.lacks_root && !next_boot.unchecked.is_empty();
            has_gap.then(|| abbreviate(&next_boot.unchecked, 1))
        });
        let describe = |(what, nodes)| {
            format!("next boot of {}: not checked without full sudo: {what}", abbreviate(nodes, 3))
        };
        groups.into_iter().map(describe).collect()
    }

    /// Like [`notes`], once for all the hosts that are alike.
    pub fn notes(&self) -> Vec<String> {
        if self.0.len() == 1 {
            return self.read().flat_map(|(_, next_boot)| notes(next_boot)).collect();
        }

        let mut lines = Vec::new();
        for position in 0..2 {
            let groups = self.group(|next_boot| notes(next_boot).into_iter().nth(position));
            let named = groups.iter().take(MAX_GROUPS);
            lines.extend(named.map(|(text, nodes)| format!("{}: {text}", abbreviate(nodes, 3))));

            let others: Vec<_> = groups.values().skip(MAX_GROUPS).flatten().collect();
            lines.extend((!others.is_empty()).then(|| format!("not shown: {}", abbreviate(others, 3))));
        }
        lines
    }

    /// Condenses [`Self::notes`] into one line, if they cover several hosts.
    pub fn summary(&self) -> Option<String> {
        if self.0.len() < 2 {
            return None;
        }
        let partial = self.read().filter(|(_, next_boot)| !next_boot.unchecked.is_empty()).count();
        let changed = self.read().filter(|(_, next_boot)| !next_boot.changed.is_empty()).count();

        let mut text = format!("{} of {} hosts checked", self.read().count(), self.0.len());
        if partial > 0 {
            text.push_str(&format!(", {partial} only in part"));
        }
        if changed > 0 {
            text.push_str(&format!("; {changed} changed since the last boot"));
        }
        Some(text)
    }

    /// Lists all that was not checked and all that has changed, with an indented line for each.
    pub fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (node, next_boot) in self.read() {
            lines.extend(next_boot.changed.first().map(|_| format!("changed since the boot of {node}:")));
            lines.extend(next_boot.changed.iter().map(|what| format!("  {what}")));
            lines.extend(next_boot.unchecked.first().map(|_| format!("not checked on {node}:")));
            lines.extend(next_boot.unchecked.iter().map(|what| format!("  {what}")));
        }
        lines
    }

    fn group<T: IntoIterator<Item = String>>(
        &self,
        texts: impl Fn(&NextBoot) -> T,
    ) -> BTreeMap<String, Vec<&NodeName>> {
        let mut nodes_by_text: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for (node, next_boot) in self.read() {
            for text in texts(next_boot) {
                nodes_by_text.entry(text).or_default().push(node);
            }
        }
        nodes_by_text
    }
}

/// Returns the failure of a run at this check, which names every fault with its repair.
pub(crate) fn failure(gate: &Gate) -> Option<Failure> {
    if gate.name != GateId::NextBoot {
        return None;
    }
    let first = gate.offenders.first()?;
    let mut nodes: Vec<&NodeName> =
        gate.offenders.iter().filter_map(|offender| offender.node.as_ref()).collect();
    nodes.dedup();

    let describe = |offender: &Offender| {
        format!("{} ({})", offender.describe(), offender.hint.as_deref().unwrap_or_default())
    };
    let repair =
        if gate.offenders.len() == 1 { first.hint.as_deref().unwrap_or_default() } else { "repair these" };
    let causes = if gate.offenders.len() == 1 {
        vec![first.describe()]
    } else {
        gate.offenders.iter().map(describe).collect()
    };
    Some(
        failure!(Denied, "{} would not come back from a reboot", abbreviate(nodes, 3))
            .with_causes(causes)
            .with_hint(format!("{repair}; to continue anyway, add --accept next-boot=\"REASON\"")),
    )
}
