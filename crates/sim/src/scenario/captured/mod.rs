//! Loads a capture of a real cluster, stored as JSON Lines, as a scenario.
//!
//! The format is documented in `assets/scenarios/README.md`. Pod specs and the metadata that an owner's pods
//! share are stored only once. `Capture` holds the parsed file, and `create_objects` adds its content to a
//! store.

pub mod anonymize;
pub mod defaults;
mod import;
mod node;
mod omitted;
mod pod;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use import::{create_objects, restore_restart_counts};
pub(super) use node::node_specs;

use super::{ClusterSpec, Scenario, Size, Span};
use crate::JsonExt;
use crate::etcd::EtcdSpec;
use crate::store::clock;
use crate::world::read::{name, text};

/// The version of the capture format that this program writes, and the newest that it reads.
pub const FORMAT_VERSION: u32 = 1;

/// One line of a capture file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Line {
    /// The header, which is the first line.
    Capture(Header),
    /// A pod spec that later lines reference by number.
    Spec(Spec),
    /// A Kubernetes object. In a pod template, a spec number takes the place of the spec.
    Object(Value),
    /// A group of pods that share their metadata and spec.
    Pods(PodGroup),
}

/// Describes the source and content of a capture.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub format: u32,
    /// When the capture was taken, in RFC 3339 format.
    pub taken: String,
    /// The kubeconfig context that was captured, or empty if names are anonymized.
    #[serde(default)]
    pub context: String,
    pub version: String,
    #[serde(default)]
    pub anonymous: bool,
    /// The information that is missing from the capture.
    #[serde(default)]
    pub unknown: Vec<Unknown>,
    /// The number of lines after the header, or 0 if an older version did not record it.
    #[serde(default)]
    pub lines: usize,
}

/// A piece of information that could not be read or determined, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unknown {
    pub what: String,
    pub why: String,
}

/// A numbered pod spec.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spec {
    /// The spec's zero-based position among the specs in the file.
    pub number: usize,
    pub is: Value,
}

/// A group of pods that share their metadata and spec.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PodGroup {
    /// The shared `metadata`: namespace, labels, annotations and owner.
    pub metadata: Value,
    /// The number of the shared spec.
    pub spec: usize,
    pub each: Vec<Pod>,
}

/// A pod's name, node (empty if unscheduled), creation time and overrides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pod(
    pub String,
    pub String,
    pub String,
    #[serde(default, skip_serializing_if = "Option::is_none")] pub Option<Box<PodOverrides>>,
);

/// The fields of a pod that differ from those of a running, Ready pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PodOverrides {
    /// Additional `metadata`, such as a deletion timestamp or finalizers.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub metadata: Value,
    /// The pod's `status`, or null if it is running and Ready.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub status: Value,
}

/// A parsed capture file.
#[derive(Clone, Debug, Default)]
pub struct Capture {
    pub header: Header,
    pub objects: Vec<Value>,
    pub pods: Vec<PodGroup>,
    pub specs: Vec<Arc<Value>>,
}

/// Returns `true` if `text` is a capture, possibly a damaged one, rather than a TOML scenario.
pub fn is_capture(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !is_comment(line));
    let mut start = lines.clone().flat_map(str::chars).filter(|ch| !ch.is_whitespace());
    matches!((start.next(), start.next()), (Some('{'), _) | (Some('['), Some('{')))
        || lines.any(|line| line.starts_with("{\"capture\":"))
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') || line.starts_with("//")
}

/// Describes a line of a capture that was edited or reformatted, and how to repair it.
fn describe_damage(line: &str) -> Option<&'static str> {
    match line.trim() {
        "{" => {
            Some("is not a complete JSON object; each object must be on one line (was the file reformatted?)")
        }
        line if line.starts_with('[') => {
            Some("starts a JSON array, but a capture has one object per line; convert it with jq -c '.[]'")
        }
        line if is_comment(line) => Some("is a comment, which a capture cannot contain; remove it"),
        _ => None,
    }
}

impl Capture {
    /// Parses a capture file.
    ///
    /// # Errors
    /// Returns a message if a line is invalid, the header is missing, or the number of lines is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut capture = Self::default();
        let mut line_count = 0;
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            if let Some(damage) = describe_damage(line) {
                return Err(format!("line {number} {damage}"));
            }
            line_count += 1;
            let line: Line = serde_json::from_str(line)
                .map_err(|error| format!("line {number} is not a valid capture record: {error}"))?;
            capture.add_line(line).map_err(|message| format!("line {number}: {message}"))?;
        }

        if capture.header.format == 0 {
            return Err("missing capture header".to_owned());
        }

        let lines = capture.header.lines;
        if lines > 0 && line_count != lines + 1 {
            let problem =
                if line_count > lines { "the file has extra lines" } else { "the file is truncated" };
            let found = line_count - 1;
            return Err(format!("{problem}: expected {lines} lines after the header, found {found}"));
        }

        // Pods come last and every cluster has some, so a file without pods is truncated.
        if lines == 0 && capture.pods.is_empty() && capture.of_kind("Pod").next().is_none() {
            return Err("the file is truncated: no pods found".to_owned());
        }
        Ok(capture)
    }

    fn add_line(&mut self, line: Line) -> Result<(), String> {
        match line {
            Line::Capture(header) if header.format > FORMAT_VERSION || header.format == 0 => {
                return Err(format!(
                    "capture format {} requires a newer pitstop; this version supports up to {FORMAT_VERSION}",
                    header.format
                ));
            }
            Line::Capture(_) if self.header.format > 0 => {
                return Err("found a second capture header; use one capture per file".to_owned());
            }
            Line::Capture(header) => self.header = header,
            Line::Spec(spec) if spec.number == self.specs.len() => self.specs.push(Arc::new(spec.is)),
            Line::Spec(spec) => return Err(format!("spec {} is out of order", spec.number)),
            Line::Object(mut object) => {
                if let Some(number) = self.resolve_specs(&mut object) {
                    return Err(format!("spec {number} is used before it is defined"));
                }
                self.objects.push(object);
            }
            Line::Pods(pods) if pods.spec < self.specs.len() => self.pods.push(pods),
            Line::Pods(pods) => return Err(format!("spec {} is used before it is defined", pods.spec)),
        }
        Ok(())
    }

    /// Replaces the spec numbers in an object's pod templates with the specs. Returns the first number that
    /// has no spec, if any.
    pub fn resolve_specs(&self, object: &mut Value) -> Option<u64> {
        for pointer in ["/spec/template/spec", "/spec/jobTemplate/spec/template/spec"] {
            let Some(slot) = object.pointer_mut(pointer) else { continue };
            let Some(number) = slot.as_u64() else { continue };
            let spec = usize::try_from(number).ok().and_then(|number| self.specs.get(number));
            let Some(spec) = spec else { return Some(number) };
            *slot = Value::clone(spec);
        }
        None
    }

    /// Returns the objects of the given kind.
    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.objects.iter().filter(move |object| text(object, "/kind") == kind)
    }

    /// Returns the total number of pods in all groups.
    pub fn pod_count(&self) -> usize {
        self.pods.iter().map(|pods| pods.each.len()).sum()
    }

    /// Converts the capture into a scenario.
    pub fn into_scenario(self) -> Scenario {
        let first = self.of_kind("Node").next();
        let info = |field: &str| {
            let value = first.map_or("", |node| text(node, &format!("/status/nodeInfo/{field}")));
            Some(value.to_owned()).filter(|value| !value.is_empty())
        };

        let defaults = ClusterSpec::default();
        let cluster = ClusterSpec {
            metrics: true,
            version: self.header.version.clone(),
            etcd: self.etcd_version().unwrap_or(defaults.etcd),
            kernel: info("kernelVersion").unwrap_or(defaults.kernel),
            os: info("osImage").unwrap_or(defaults.os),
            runtime: info("containerRuntimeVersion").unwrap_or(defaults.runtime),
            age: Span(defaults.age.0),
        };

        let description = format!("capture of {}, taken {}", self.header.context, self.header.taken);
        Scenario {
            description,
            size: Size { control_planes: 0, workers: 0, pods: 0, zones: 0 },
            cluster,
            // The real database size is unknown, and a small one is fast to read.
            etcd: EtcdSpec { size_kib: 2048, used_kib: 1024, ..EtcdSpec::default() },
            captured: Some(Arc::new(self)),
            ..Scenario::default()
        }
    }

    /// Returns how long before the capture `time` was, or zero if that is unknown or negative.
    fn age_of(&self, time: &str) -> Duration {
        let times = clock::parse(&self.header.taken).zip(clock::parse(time));
        times.and_then(|(taken, time)| taken.duration_since(time).try_into().ok()).unwrap_or_default()
    }

    /// Returns the etcd version from the image tag of an etcd pod.
    fn etcd_version(&self) -> Option<String> {
        let is_member = |pods: &&PodGroup| text(&pods.metadata, "/labels/component") == "etcd";
        let spec = &self.specs[self.pods.iter().find(is_member)?.spec];
        let (_, tag) = text(spec, "/containers/0/image").rsplit_once(':')?;
        let version = tag.trim_start_matches('v').split('-').next()?;
        version.starts_with(|ch: char| ch.is_ascii_digit()).then(|| version.to_owned())
    }

    /// Returns the components of kubeadm's static pods, by node. The simulated kubelets recreate these pods.
    fn kubeadm_pods(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut components: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for pods in self.pods.iter().filter(|pods| pod::is_kubeadm_static(pods)) {
            for captured in &pods.each {
                components.entry(&captured.1).or_default().insert(text(&pods.metadata, "/labels/component"));
            }
        }
        components
    }
}

/// Derives a UID from an object's kind, namespace and name, so that references in the file do not need one.
fn derive_uid(kind: &str, namespace: &str, name: &str) -> String {
    use sha2::{Digest, Sha256};
    let digest = Sha256::digest(format!("{kind}/{namespace}/{name}"));
    let digest: String = digest[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{}-4{}-a{}-{}", &digest[..8], &digest[8..12], &digest[13..16], &digest[17..20], &digest[20..])
}

/// Sets the UID of each owner reference in `metadata` to the owner's derived UID.
fn set_owner_uids(metadata: &mut Value, namespace: &str) {
    for owner in metadata["ownerReferences"].items_mut() {
        let kind = text(owner, "/kind").to_owned();
        let owner_namespace = if kind == "Node" { "" } else { namespace };
        owner["uid"] = derive_uid(&kind, owner_namespace, text(owner, "/name")).into();
    }
}

fn object_uid(object: &Value) -> String {
    derive_uid(text(object, "/kind"), text(object, "/metadata/namespace"), name(object))
}

#[cfg(test)]
mod tests;
