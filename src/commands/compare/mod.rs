//! `pitstop compare`: compares two clusters, or a cluster with an earlier capture.

mod inventory;

use super::{capture, connect};
use crate::backend::kube::kubeconfig_names;
use crate::backend::probe::Prober;
use crate::backend::{Cluster, Dialer, input_file};
use crate::cli::{GlobalFlags, Output};
use crate::domain::base::decode::decode;
use crate::domain::base::text::{pluralize, sanitize};
use crate::domain::observe::comparison::{Area, Difference, Fields, Inventory, compare};
use crate::domain::{Exit, Failure, FailureKind, ProbeSpec, ProbeTarget};
use crate::output::{Format, print_json, print_line, print_notice};
use crate::setup::{Environment, options_for_context};
use crate::sim::scenario::captured::{Capture, is_capture};
use inventory::build_inventory;
use serde::Serialize;
use std::path::Path;

/// One side of a comparison: a live cluster or a capture file.
pub struct Side {
    name: String,
    inventory: Inventory,
    unknown: Vec<String>,
    cluster: Option<Cluster>,
}

/// The JSON output of `pitstop compare`.
#[derive(Serialize)]
struct CompareJson<'a> {
    a: &'a str,
    b: &'a str,
    differences: &'a [Difference],
    /// Resources that could not be read and were therefore not compared.
    unknown: Vec<String>,
}

impl Side {
    /// Captures a live cluster.
    pub async fn from_cluster(cluster: Cluster) -> Result<Self, Failure> {
        print_notice(&format!("reading {}", cluster.context()));
        let captured = capture::read_cluster(&cluster, false, None).await?.into_capture();
        Ok(Self { cluster: Some(cluster), ..Self::from_capture(captured, None) })
    }

    /// Loads a file written by `pitstop capture`.
    pub fn from_file(path: &Path) -> Result<Self, Failure> {
        let invalid = |reason: String| {
            Failure::new(FailureKind::Local, format!("cannot compare {}: {reason}", path.display()))
                .with_hint("specify a context or a file written by pitstop capture")
        };
        let bytes = input_file::read_cluster(path).map_err(|error| invalid(error.to_string()))?;
        let text = decode(&bytes).map_err(invalid)?;
        if !is_capture(&text) {
            return Err(invalid("not a cluster capture".to_owned()));
        }
        let captured = Capture::parse(&text).map_err(invalid)?;
        Ok(Self::from_capture(captured, Some(path.display().to_string())))
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    fn from_capture(captured: Capture, file: Option<String>) -> Self {
        let unreadable = captured.header.unknown.iter();
        let unknown = unreadable.map(|entry| sanitize(&format!("{}: {}", entry.what, entry.why))).collect();
        let name = sanitize(&file.unwrap_or_else(|| captured.header.context.clone()));
        Self { name, inventory: build_inventory(&captured), unknown, cluster: None }
    }

    /// Runs the Service probes and adds their results to the inventory.
    ///
    /// Only these go through the API server. Other probes reach the same address from either side.
    async fn run_probes(&mut self, probes: &[ProbeSpec]) -> Result<(), Failure> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        for spec in probes.iter().filter(|spec| matches!(spec.target, ProbeTarget::Service { .. })) {
            let result = Prober::new(spec, cluster, &Dialer::tcp())?.probe().await;
            let status = result.failure.unwrap_or_else(|| "answers".to_owned());
            self.inventory.insert((Area::Probe, spec.name.clone()), Fields::from([("answer", status)]));
        }
        Ok(())
    }
}

/// Implements `pitstop compare` for two contexts or capture files.
pub(super) async fn execute(
    global: &GlobalFlags,
    with: &str,
    file: Option<&Path>,
    output: Output,
) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    let a = match file {
        Some(path) => Side::from_file(path)?,
        None => Side::from_cluster(connect(&environment).await?.cluster.read_only()).await?,
    };

    let contexts = kubeconfig_names(&environment.kube).unwrap_or_default().contexts;
    let is_file = !contexts.iter().any(|name| name == with) && Path::new(with).is_file();
    let b = if is_file {
        Side::from_file(Path::new(with))?
    } else {
        let other = Environment { kube: options_for_context(&environment.kube, with), ..environment.clone() };
        Side::from_cluster(connect(&other).await?.cluster.read_only()).await?
    };

    let cli_probes = environment.probes.iter().cloned().map(ProbeSpec::new);
    let probes: Vec<ProbeSpec> = environment.config.probes(a.name()).into_iter().chain(cli_probes).collect();
    print_comparison(a, b, &probes, output.into()).await
}

/// Compares `a` with `b` and prints the differences. Returns `Exit::Findings` if there are any.
pub async fn print_comparison(
    mut a: Side,
    mut b: Side,
    probes: &[ProbeSpec],
    format: Format,
) -> Result<Exit, Failure> {
    if a.cluster.is_some() && b.cluster.is_some() {
        a.run_probes(probes).await?;
        b.run_probes(probes).await?;
    }

    let differences = compare(&a.inventory, &b.inventory);
    let unreadable = |side: &Side| {
        side.unknown.iter().map(|reason| format!("{}: {reason}", side.name)).collect::<Vec<_>>()
    };
    let unknown = [unreadable(&a), unreadable(&b)].concat();
    match format {
        Format::Json => {
            print_json(&CompareJson { a: &a.name, b: &b.name, differences: &differences, unknown })?;
        }
        Format::Text => {
            let lines = format_differences(&a.name, &b.name, &differences);
            lines.iter().try_for_each(|text| print_line(text))?;
            for reason in &unknown {
                print_notice(&format!("not compared: {reason}"));
            }
        }
    }
    Ok(if differences.is_empty() { Exit::Done } else { Exit::Findings })
}

/// Formats `differences` between the sides named `a` and `b` as lines of text.
pub fn format_differences(a: &str, b: &str, differences: &[Difference]) -> Vec<String> {
    let mut lines = vec![format!("{a} and {b}: {}", pluralize(differences.len(), "difference"))];
    for difference in differences {
        let heading = format!("  {} {}", difference.area.label(), difference.name);
        match (difference.in_a, difference.in_b) {
            (true, false) => lines.push(format!("{heading}: only in {a}")),
            (false, true) => lines.push(format!("{heading}: only in {b}")),
            _ => {
                lines.push(format!("{heading}:"));
                let or_none = |value: &Option<String>| value.clone().unwrap_or_else(|| "none".to_owned());
                let fields = difference.fields.iter();
                lines.extend(fields.map(|field| {
                    format!("    {}: {} | {}", field.label(), or_none(&field.a), or_none(&field.b))
                }));
            }
        }
    }
    lines
}
