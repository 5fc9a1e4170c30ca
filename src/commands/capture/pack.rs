//! Packs API objects into the capture format, storing identical pod specs and metadata only once.

use super::timing::{Timings, WorkloadKey, controller_of};
use crate::domain::Kind;
use crate::engine::simulations::sample_runs;
use crate::sim::scenario::captured::anonymize::Anonymizer;
use crate::sim::scenario::captured::{Capture, Header, Line, Pod, PodGroup, Spec, defaults};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TEMPLATE_POINTERS: [&str; 2] = ["/spec/template", "/spec/jobTemplate/spec/template"];

/// Accumulates and deduplicates the objects of a capture.
#[derive(Default)]
pub struct Packer {
    pub header: Header,
    specs: Vec<Value>,
    /// Maps each serialized pod spec to its index in `specs`.
    spec_indexes: HashMap<String, usize>,
    objects: Vec<Value>,
    pods: Vec<PodGroup>,
    /// Maps a spec index and metadata to the index of their group in `pods`.
    group_indexes: HashMap<String, usize>,
    timings: Timings,
}

/// A position to roll back to if a list has to be restarted.
#[derive(Debug, Clone, Copy)]
pub(super) struct PackerCheckpoint {
    objects: usize,
    has_pods: bool,
}

impl Packer {
    pub(super) fn new(header: Header) -> Self {
        Self { header, ..Self::default() }
    }

    /// Returns the current position for `rollback`.
    pub(super) fn checkpoint(&self) -> PackerCheckpoint {
        PackerCheckpoint { objects: self.objects.len(), has_pods: !self.pods.is_empty() }
    }

    /// Discards the objects added since `checkpoint`. All pods come from one list, so they are discarded only
    /// if the checkpoint precedes it.
    pub(super) fn rollback(&mut self, checkpoint: PackerCheckpoint) {
        self.objects.truncate(checkpoint.objects);
        if !checkpoint.has_pods {
            self.pods.clear();
            self.group_indexes.clear();
            self.timings = Timings::default();
        }
    }

    /// Adds an API object. Events only contribute timings.
    pub(super) fn add(&mut self, mut object: Value) {
        match object["kind"].as_str().unwrap_or_default() {
            "Pod" => self.add_pod(object),
            "Event" => self.timings.record_event(&object),
            // Skip old revisions without pods, and pitstop's own lock.
            "ReplicaSet" if object["spec"]["replicas"] == 0 && object["status"]["replicas"] == 0 => {}
            "Lease" if object["metadata"]["name"] == "pitstop" => {}
            _ => {
                for pointer in TEMPLATE_POINTERS {
                    if let Some(template) = object.pointer_mut(pointer) {
                        let mut spec = template["spec"].take();
                        defaults::strip_spec_defaults(&mut spec, "");
                        template["spec"] = self.intern_spec(spec).into();
                    }
                }
                self.objects.push(object);
            }
        }
    }

    fn add_pod(&mut self, mut pod: Value) {
        self.timings.record_pod(&pod);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let name = text(&pod["metadata"]["name"]);
        let node = text(&pod["spec"]["nodeName"]);
        let created = text(&pod["metadata"]["creationTimestamp"]);
        let overrides = defaults::take_overrides(&mut pod);
        let owner = text(&pod["metadata"]["ownerReferences"][0]["kind"]);
        defaults::strip_spec_defaults(&mut pod["spec"], &owner);

        let spec = self.intern_spec(pod["spec"].take());
        let metadata = pod["metadata"].take();
        let key = format!("{spec} {metadata}");
        let index = *self.group_indexes.entry(key).or_insert_with(|| {
            self.pods.push(PodGroup { metadata, spec, each: Vec::new() });
            self.pods.len() - 1
        });
        self.pods[index].each.push(Pod(name, node, created, overrides.map(Box::new)));
    }

    fn intern_spec(&mut self, spec: Value) -> usize {
        let next = self.specs.len();
        let number = *self.spec_indexes.entry(spec.to_string()).or_insert(next);
        if number == next {
            self.specs.push(spec);
        }
        number
    }

    /// Adds the pod termination times that earlier runs in `context` recorded.
    pub(super) fn load_stop_times(&mut self, state_dir: &Path, context: &str) {
        for record in sample_runs(state_dir, context, &[Kind::Drain, Kind::Reboot]) {
            for (owner, durations) in &record.checkpoint.drain.stops {
                self.timings.record_stops(owner, durations.iter().copied().map(Duration::from_millis));
            }
        }
    }

    /// Stores the measured timings as annotations for the simulator, and anonymizes names if requested.
    pub(super) fn finish(&mut self) {
        self.spec_indexes = HashMap::new();
        self.group_indexes = HashMap::new();

        let with_owner =
            |object: &Value| Some((WorkloadKey::from_object(object), controller_of(&object["metadata"])?));
        let owners: HashMap<WorkloadKey, WorkloadKey> = self.objects.iter().filter_map(with_owner).collect();
        let timings = std::mem::take(&mut self.timings).into_annotations(&owners);
        for object in &mut self.objects {
            let workload = WorkloadKey::from_object(object);
            let Some(annotations) = timings.get(owners.get(&workload).unwrap_or(&workload)) else { continue };
            for pointer in TEMPLATE_POINTERS {
                if let Some(template) = object.pointer_mut(pointer) {
                    annotate(&mut template["metadata"], annotations);
                }
            }
        }

        for pods in &mut self.pods {
            let Some(workload) = controller_of(&pods.metadata) else { continue };
            if let Some(annotations) = timings.get(owners.get(&workload).unwrap_or(&workload)) {
                annotate(&mut pods.metadata, annotations);
            }
        }

        if self.header.anonymous {
            let mut names = Anonymizer::default();
            self.specs.iter_mut().for_each(|spec| names.anonymize(spec));
            self.objects.iter_mut().for_each(|object| names.anonymize(object));

            for pods in &mut self.pods {
                names.anonymize(&mut pods.metadata);
                for Pod(name, node, _, overrides) in &mut pods.each {
                    *name = names.anonymize_name(name);
                    *node = names.anonymize_name(node);
                    if let Some(overrides) = overrides {
                        names.anonymize(&mut overrides.metadata);
                        names.anonymize(&mut overrides.status);
                    }
                }
            }
        }
    }

    pub fn node_count(&self) -> usize {
        self.objects.iter().filter(|object| object["kind"] == "Node").count()
    }

    /// Returns the total number of pods in all groups.
    pub fn pod_count(&self) -> usize {
        self.pods.iter().map(|pods| pods.each.len()).sum()
    }

    /// Converts the packed objects to an in-memory capture.
    pub fn into_capture(self) -> Capture {
        let mut capture = Capture { header: self.header, pods: self.pods, ..Capture::default() };
        capture.specs = self.specs.into_iter().map(Arc::new).collect();
        for mut object in self.objects {
            capture.resolve_specs(&mut object);
            capture.objects.push(object);
        }
        capture
    }

    /// Returns the JSON lines of the capture file, starting with the header.
    pub fn lines(&self) -> impl Iterator<Item = String> + '_ {
        let specs = self.specs.iter().enumerate();
        let lines = self.specs.len() + self.objects.len() + self.pods.len();
        std::iter::once(Line::Capture(Header { lines, ..self.header.clone() }))
            .chain(specs.map(|(number, is)| Line::Spec(Spec { number, is: is.clone() })))
            .chain(self.objects.iter().cloned().map(Line::Object))
            .chain(self.pods.iter().cloned().map(Line::Pods))
            // Serializing plain maps and strings cannot fail.
            .map(|line| serde_json::to_string(&line).unwrap_or_default())
    }
}

fn annotate(metadata: &mut Value, annotations: &[(&'static str, String)]) {
    if !metadata["annotations"].is_object() {
        metadata["annotations"] = json!({});
    }
    for (key, value) in annotations {
        // Existing annotations take precedence over measurements.
        if metadata["annotations"][key].is_null() {
            metadata["annotations"][key] = value.clone().into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_list_discards_only_its_own_objects() {
        let mut packer = Packer::new(Header::default());
        let pod = json!({"kind": "Pod", "metadata": {"name": "web-1"}, "spec": {}});
        let before_pods = packer.checkpoint();
        packer.add(pod.clone());
        packer.rollback(before_pods);
        assert_eq!(packer.pod_count(), 0);

        packer.add(pod);
        let after_pods = packer.checkpoint();
        packer.add(json!({"kind": "Node", "metadata": {"name": "worker-1"}}));
        packer.rollback(after_pods);
        assert_eq!((packer.pod_count(), packer.node_count()), (1, 0));
    }
}
