//! `pitstop compare`: compares two clusters, or a cluster with an earlier capture.

mod inventory;

use crate::backend::dial::Dialer;
use crate::backend::kube::Cluster;
use crate::backend::probe::Asker;
use crate::capture;
use crate::domain::comparison::{Area, Difference, Fields, Inventory, compare};
use crate::domain::decode::decode;
use crate::domain::probe::{ProbeSpec, ProbeTarget};
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::{clean, count};
use crate::headless::{Exit, Format, json, line, notice};
use crate::sim::scenario::captured::{Capture, is_capture};
use inventory::inventory;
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
    pub async fn cluster(cluster: Cluster) -> Result<Self, Report> {
        notice(&format!("reading {}", cluster.context()));
        let copy = capture::read(&cluster, false, None).await?.capture();
        Ok(Self { cluster: Some(cluster), ..Self::copy(copy, None) })
    }

    /// Loads a file written by `pitstop capture`.
    pub fn file(path: &Path) -> Result<Self, Report> {
        let wrong = |why: String| {
            Report::new(FailureKind::Local, format!("{} cannot be compared: {why}", path.display()))
                .hint("name a context, or a file that pitstop capture wrote")
        };
        let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let text = decode(&bytes).map_err(wrong)?;
        if !is_capture(&text) {
            return Err(wrong("not a copy of a cluster".to_owned()));
        }
        let copy = Capture::parse(&text).map_err(wrong)?;
        Ok(Self::copy(copy, Some(path.display().to_string())))
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    fn copy(copy: Capture, file: Option<String>) -> Self {
        let unread = copy.header.unknown.iter();
        let unknown = unread.map(|one| clean(&format!("{}: {}", one.what, one.why))).collect();
        let name = clean(&file.unwrap_or_else(|| copy.header.context.clone()));
        Self { name, inventory: inventory(&copy), unknown, cluster: None }
    }

    /// Runs the Service probes and adds their results to the inventory.
    ///
    /// Only these go through the API server. Other probes reach the same address from either side.
    async fn ask(&mut self, probes: &[ProbeSpec]) -> Result<(), Report> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        for spec in probes.iter().filter(|spec| matches!(spec.target, ProbeTarget::Service { .. })) {
            let answer = Asker::new(spec, cluster, &Dialer::tcp())?.ask().await;
            let words = answer.failure.unwrap_or_else(|| "answers".to_owned());
            self.inventory.insert((Area::Probe, spec.name.clone()), Fields::from([("answer", words)]));
        }
        Ok(())
    }
}

/// Compares `a` with `b` and prints the differences. Returns `Exit::Findings` if there are any.
pub async fn side_by_side(
    mut a: Side,
    mut b: Side,
    probes: &[ProbeSpec],
    format: Format,
) -> Result<Exit, Report> {
    if a.cluster.is_some() && b.cluster.is_some() {
        a.ask(probes).await?;
        b.ask(probes).await?;
    }
    let differences = compare(&a.inventory, &b.inventory);
    let unread =
        |side: &Side| side.unknown.iter().map(|why| format!("{}: {why}", side.name)).collect::<Vec<_>>();
    let unknown = [unread(&a), unread(&b)].concat();
    match format {
        Format::Json => json(&CompareJson { a: &a.name, b: &b.name, differences: &differences, unknown })?,
        Format::Text => {
            lines(&a.name, &b.name, &differences).iter().try_for_each(|text| line(text))?;
            for why in &unknown {
                notice(&format!("not compared: {why}"));
            }
        }
    }
    Ok(if differences.is_empty() { Exit::Done } else { Exit::Findings })
}

/// Formats `differences` between the sides named `a` and `b` as lines of text.
pub fn lines(a: &str, b: &str, differences: &[Difference]) -> Vec<String> {
    let mut lines = vec![format!("{a} and {b}: {}", count(differences.len(), "difference"))];
    for one in differences {
        let what = format!("  {} {}", one.area.word(), one.name);
        match (one.in_a, one.in_b) {
            (true, false) => lines.push(format!("{what}: only in {a}")),
            (false, true) => lines.push(format!("{what}: only in {b}")),
            _ => {
                lines.push(format!("{what}:"));
                let shown = |value: &Option<String>| value.clone().unwrap_or_else(|| "none".to_owned());
                let fields = one.fields.iter();
                lines.extend(
                    fields.map(|field| {
                        format!("    {}: {} | {}", field.field, shown(&field.a), shown(&field.b))
                    }),
                );
            }
        }
    }
    lines
}
