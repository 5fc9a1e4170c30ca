//! Packs API objects into the capture format, storing identical pod specs and metadata only once.

use super::timing::{PodMaker, Timings, owner_of};
use crate::engine::journal::list_all;
use crate::sim::scenario::captured::names::Names;
use crate::sim::scenario::captured::{Capture, Header, Line, Pod, Pods, Spec, usual};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TEMPLATES: [&str; 2] = ["/spec/template", "/spec/jobTemplate/spec/template"];

/// Accumulates and deduplicates the objects of a capture.
pub struct Packer {
    pub header: Header,
    specs: Vec<Value>,
    /// Maps each serialized pod spec to its index in `specs`.
    numbers: HashMap<String, usize>,
    objects: Vec<Value>,
    pods: Vec<Pods>,
    /// Maps a spec index and metadata to the index of their group in `pods`.
    places: HashMap<String, usize>,
    timings: Timings,
}

/// A position to roll back to if a list has to be restarted.
#[derive(Debug, Clone, Copy)]
pub(super) struct PackMark {
    objects: usize,
}

impl Packer {
    pub(super) fn new(header: Header) -> Self {
        Self {
            header,
            specs: Vec::new(),
            numbers: HashMap::new(),
            objects: Vec::new(),
            pods: Vec::new(),
            places: HashMap::new(),
            timings: Timings::default(),
        }
    }

    /// Returns the current position for `rollback`.
    pub(super) fn mark(&self) -> PackMark {
        PackMark { objects: self.objects.len() }
    }

    /// Discards the objects added since `checkpoint`. Pods are read first, so rolling back to the start also discards
    /// them.
    pub(super) fn back_to(&mut self, mark: PackMark) {
        self.objects.truncate(mark.objects);
        if mark.objects == 0 {
            self.pods.clear();
            self.places.clear();
            self.timings = Timings::default();
        }
    }

    /// Adds an API object. Events only contribute timings.
    pub(super) fn take(&mut self, mut object: Value) {
        match object["kind"].as_str().unwrap_or_default() {
            "Pod" => self.take_pod(object),
            "Event" => self.timings.end(&object),
            // Skip old revisions without pods, and pitstop's own lock.
            "ReplicaSet" if object["spec"]["replicas"] == 0 && object["status"]["replicas"] == 0 => {}
            "Lease" if object["metadata"]["name"] == "pitstop" => {}
            _ => {
                for pointer in TEMPLATES {
                    if let Some(template) = object.pointer_mut(pointer) {
                        let mut spec = template["spec"].take();
                        usual::leave_out(&mut spec, "");
                        template["spec"] = self.number(spec).into();
                    }
                }
                self.objects.push(object);
            }
        }
    }

    fn take_pod(&mut self, mut pod: Value) {
        self.timings.learn(&pod);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (name, node) = (text(&pod["metadata"]["name"]), text(&pod["spec"]["nodeName"]));
        let created = text(&pod["metadata"]["creationTimestamp"]);
        let unusual = usual::what_is_not(&mut pod);
        let owner = text(&pod["metadata"]["ownerReferences"][0]["kind"]);
        usual::leave_out(&mut pod["spec"], &owner);
        let spec = self.number(pod["spec"].take());
        let metadata = pod["metadata"].take();
        let key = format!("{spec} {metadata}");
        let place = *self.places.entry(key).or_insert_with(|| {
            self.pods.push(Pods { metadata, spec, each: Vec::new() });
            self.pods.len() - 1
        });
        self.pods[place].each.push(Pod(name, node, created, unusual.map(Box::new)));
    }

    fn number(&mut self, spec: Value) -> usize {
        let next = self.specs.len();
        let number = *self.numbers.entry(spec.to_string()).or_insert(next);
        if number == next {
            self.specs.push(spec);
        }
        number
    }

    /// Adds the pod termination times that earlier runs in `context` recorded.
    pub(super) fn recall(&mut self, state_dir: &Path, context: &str) {
        let records = list_all(state_dir).into_iter().flatten();
        for record in records.filter(|record| record.header.context == context) {
            for (owner, took) in &record.checkpoint.stops {
                self.timings.stopped(owner, took.iter().copied().map(Duration::from_millis));
            }
        }
    }

    /// Stores the measured timings as annotations for the simulator, and anonymizes names if requested.
    pub(super) fn finish(&mut self) {
        self.numbers = HashMap::new();
        self.places = HashMap::new();
        let owners: HashMap<PodMaker, PodMaker> = self
            .objects
            .iter()
            .filter_map(|object| Some((PodMaker::itself(object), owner_of(&object["metadata"])?)))
            .collect();
        let takes = std::mem::take(&mut self.timings).by_top(&owners);
        for object in &mut self.objects {
            let own = PodMaker::itself(object);
            let Some(annotations) = takes.get(owners.get(&own).unwrap_or(&own)) else { continue };
            for pointer in TEMPLATES {
                if let Some(template) = object.pointer_mut(pointer) {
                    annotate(&mut template["metadata"], annotations);
                }
            }
        }
        for pods in &mut self.pods {
            let Some(own) = owner_of(&pods.metadata) else { continue };
            if let Some(annotations) = takes.get(owners.get(&own).unwrap_or(&own)) {
                annotate(&mut pods.metadata, annotations);
            }
        }
        if self.header.anonymous {
            let mut names = Names::default();
            self.specs.iter_mut().for_each(|spec| names.replace(spec));
            self.objects.iter_mut().for_each(|object| names.replace(object));
            for pods in &mut self.pods {
                names.replace(&mut pods.metadata);
                for Pod(name, node, _, unusual) in &mut pods.each {
                    (*name, *node) = (names.name(name), names.name(node));
                    if let Some(unusual) = unusual {
                        names.replace(&mut unusual.metadata);
                        names.replace(&mut unusual.status);
                    }
                }
            }
        }
    }

    pub fn nodes(&self) -> usize {
        self.objects.iter().filter(|object| object["kind"] == "Node").count()
    }

    /// Returns the total number of pods in all groups.
    pub fn pods(&self) -> usize {
        self.pods.iter().map(|pods| pods.each.len()).sum()
    }

    /// Converts the packed objects to an in-memory capture.
    pub fn capture(self) -> Capture {
        let mut capture = Capture { header: self.header, pods: self.pods, ..Capture::default() };
        capture.specs = self.specs.into_iter().map(Arc::new).collect();
        for mut object in self.objects {
            capture.fill_in(&mut object);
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
