//! Records what the user confirmed, and verifies inside the Job that it would perform that run.
//!
//! The record can only make a runner refuse. It grants nothing, and supplies no command or destination.

use crate::backend::clock::now;
use crate::domain::base::text::{abbreviate, join, pluralize, sanitize};
use crate::domain::base::version::parse_version;
use crate::domain::{Failure, FailureKind, NodeName, Plan, Stamp};
use crate::engine::prepare::find_later_obstacles;
use crate::engine::{Backends, Prepared, RunSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Allows for a difference between the clocks of the user's machine and the node.
pub(super) const CLOCK_TOLERANCE: Duration = Duration::from_hours(1);
/// Above this size, node names are replaced with digests. An environment variable holds at most 128 KiB.
const MAX_NAME_BYTES: usize = 32 << 10;
const MAX_LISTED: usize = 5;

/// The value of `PITSTOP_CONFIRMED`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Confirmed {
    version: String,
    /// The time after which the Job must not start the run, because its confirmation has expired.
    expires: Stamp,
    nodes: BTreeSet<String>,
    /// Whether `nodes` holds digests instead of names.
    hashed: bool,
    settings: Vec<Setting>,
    windows: BTreeSet<String>,
}

/// A confirmed setting. Its value stays on the user's machine.
#[derive(Debug, Serialize, Deserialize)]
struct Setting {
    name: String,
    key: String,
    digest: String,
}

/// Returns 48 bits of the FNV-1a hash, which is the same in every build.
fn digest(text: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    format!("{:012x}", (hash ^ (hash >> 48)) & 0xffff_ffff_ffff)
}

fn node_key(node: &NodeName, is_hashed: bool) -> String {
    if is_hashed { digest(node.as_str()) } else { node.to_string() }
}

fn windows(backends: &Backends) -> BTreeSet<String> {
    backends.settings.timing.windows.0.iter().map(ToString::to_string).collect()
}

/// Returns whether `other` is a release with another major or minor version than this program.
pub(super) fn is_incompatible(other: &str) -> bool {
    let series = |text: &str| parse_version(text).map(|(major, minor, _)| (major, minor));
    series(other).is_some_and(|other| Some(other) != series(VERSION))
}

impl Confirmed {
    /// Records the run that `prepared` describes. It must start within `timeout`.
    pub(super) fn new(backends: &Backends, prepared: &Prepared, timeout: Duration) -> Self {
        let plan = prepared.full_plan();
        let hashed = plan.nodes.iter().map(|node| node.as_str().len()).sum::<usize>() > MAX_NAME_BYTES;
        let settings = RunSpec::capture(&plan, backends).safeguards().into_iter();
        Self {
            version: VERSION.to_owned(),
            expires: now().plus(timeout + CLOCK_TOLERANCE),
            nodes: plan.nodes.iter().map(|node| node_key(node, hashed)).collect(),
            hashed,
            settings: settings
                .map(|one| Setting { digest: digest(&one.value), key: one.key.to_owned(), name: one.name })
                .collect(),
            windows: windows(backends),
        }
    }

    /// Describes the settings of `spec` that the user's own configuration does not have.
    pub(super) fn additions(&self, spec: &RunSpec) -> Vec<String> {
        let mut all = spec.safeguards();
        all.retain(|one| !self.settings.iter().any(|setting| setting.name == one.name));
        all.iter().map(|one| sanitize(&format!("{} ({})", one.name, one.value))).collect()
    }

    fn compare_nodes(&self, plan: &Plan, allows_fewer: bool) -> Vec<Failure> {
        let mut missing = self.nodes.clone();
        let added: Vec<&NodeName> =
            plan.nodes.iter().filter(|node| !missing.remove(&node_key(node, self.hashed))).collect();
        let added = (!added.is_empty())
            .then(|| format!("the Job selects {}, which you did not confirm", abbreviate(added, MAX_LISTED)));
        let missing = (!missing.is_empty() && !allows_fewer).then(|| {
            let names =
                if self.hashed { pluralize(missing.len(), "node") } else { abbreviate(&missing, MAX_LISTED) };
            format!("the Job does not select {names}, which you confirmed")
        });
        let hint = "repeat the command to confirm the current nodes";
        added.into_iter().chain(missing).map(|message| denied(message).with_hint(hint)).collect()
    }

    fn compare_settings(&self, plan: &Plan, backends: &Backends) -> Vec<Failure> {
        let own = RunSpec::capture(plan, backends).safeguards();
        let mut problems = Vec::new();
        for Setting { name, key, digest: confirmed } in &self.settings {
            let mut same_name = own.iter().filter(|one| one.name == *name).peekable();
            let message = match same_name.peek() {
                None => format!("the Job's configuration has no {name}"),
                Some(one) => format!("the Job's {name} differs from yours: {}", one.value),
            };
            if !same_name.any(|one| digest(&one.value) == *confirmed) {
                problems.push(denied(message).with_hint(format!("copy {key} to the chart's config")));
            }
        }

        let own = windows(backends);
        if !self.windows.is_empty() && (own.is_empty() || !own.is_subset(&self.windows)) {
            let message =
                format!("the Job is not limited to your maintenance windows: {}", join(&self.windows, "; "));
            problems.push(denied(message).with_hint("copy the window to the chart's config"));
        }
        problems
    }
}

fn denied(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::Denied, message)
}

fn parse(text: &str) -> Result<Confirmed, Failure> {
    let value: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let version = sanitize(value["version"].as_str().unwrap_or_default());
    if is_incompatible(&version) {
        let message =
            format!("the Job has version {VERSION}, but the run was confirmed with version {version}");
        return Err(denied(message).with_hint("set the chart's image.tag to the version that you use"));
    }

    let confirmed: Confirmed = serde_json::from_value(value).map_err(|error| {
        denied(format!("PITSTOP_CONFIRMED is invalid: {error}")).with_hint("start the run with --detach")
    })?;
    if now() > confirmed.expires {
        let hint =
            "repeat the command; if it has just been run, check the clocks of your machine and the node";
        return Err(denied("the confirmation expired before the Job could start").with_hint(hint));
    }
    Ok(confirmed)
}

/// Verifies inside the Job that `prepared` is the run that the user confirmed, and that the Job has what it
/// needs. Changes nothing. Access to hosts and etcd is verified by the run's preflight.
///
/// The failure's message, which becomes the pod's termination message, has one line for each problem,
/// including the refusals of `prepared`.
pub async fn verify(confirmed: &str, prepared: &Prepared, backends: &Backends) -> Result<(), Failure> {
    let confirmed = parse(confirmed)?;
    let plan = prepared.full_plan();
    let allows_fewer = prepared.request.roll.as_ref().is_some_and(|roll| roll.if_needed);
    let mut problems = confirmed.compare_nodes(&plan, allows_fewer);
    problems.extend(confirmed.compare_settings(&plan, backends));
    problems.extend(prepared.refusals.iter().cloned());
    problems.extend(Box::pin(find_later_obstacles(backends, prepared)).await);
    let lines = problems.iter().map(|problem| sanitize(&problem.to_line()));
    if problems.is_empty() { Ok(()) } else { Err(denied(join(lines, "\n"))) }
}
