//! Lookup tables for the controllers: nodes, pods by namespace, node, application and owner, and objects of any kind by
//! owner.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

use super::node_cache::NodeCache;
use super::read::{Key, controller_uid, is_active, is_terminal, items, name, namespace, node_of, text};
use super::select::{labels, matches};
use crate::store::resources::Resource;
use crate::store::{Change, resources};
use crate::{ChangeKind, Object};

/// An index of the store, current as of the last change applied to it.
#[derive(Default)]
pub struct Index {
    pub node_cache: NodeCache,
    pods: BTreeMap<Key, Object>,
    by_node: HashMap<String, BTreeSet<Key>>,
    /// By namespace and the value of the label `app`.
    by_app: HashMap<Key, BTreeSet<Key>>,
    by_owner: HashMap<String, BTreeSet<(&'static str, Key)>>,
    pod_counts: HashMap<String, usize>,
    by_pod_count: BTreeSet<(usize, String)>,
    /// The number of active pods per node, by controller UID.
    replicas_by_node: HashMap<String, HashMap<String, usize>>,
    /// The attached volumes of each node.
    attached: HashMap<String, BTreeSet<String>>,
    /// The last octets of the pod IPs in use on each node.
    addresses: HashMap<String, BTreeSet<u8>>,
}

impl Index {
    /// Applies a change from the store. A replaced or deleted pod is removed as it was indexed, so `change`
    /// may be older than the indexed state.
    pub fn apply(&mut self, change: &Change) {
        self.remove(change.resource, change.previous.as_ref().unwrap_or(&change.object));
        if change.kind != ChangeKind::Deleted {
            self.insert(change.resource, &change.object);
        }
    }

    /// Adds an object to the index.
    pub fn insert(&mut self, resource: &'static Resource, object: &Object) {
        for owner in owner_uids(object) {
            self.by_owner.entry(owner).or_default().insert((resource.plural, Key::of(object)));
        }

        if *resource == resources::NODES {
            self.node_cache.insert_node(object);
            self.adjust_pod_count(name(object), 0);
        } else if *resource == resources::PODS {
            let key = Key::of(object);
            if !node_of(object).is_empty() {
                self.by_node.entry(node_of(object).to_owned()).or_default().insert(key.clone());
                self.adjust_pod_count(node_of(object), slots_used(object));
                self.adjust_replica_count(object, 1);
                self.node_cache.insert_pod(object);
                if let Some(octet) = pod_ip_octet(object) {
                    self.addresses.entry(node_of(object).to_owned()).or_default().insert(octet);
                }
            }
            if let Some(app) = app_of(object) {
                self.by_app.entry(app).or_default().insert(key.clone());
            }
            self.pods.insert(key, object.clone());
        } else if *resource == resources::VOLUME_ATTACHMENTS {
            let (node, volume) = parse_attachment(object);
            self.attached.entry(node).or_default().insert(volume);
        }
    }

    fn remove(&mut self, resource: &'static Resource, object: &Object) {
        let key = Key::of(object);
        let indexed = if *resource == resources::PODS { self.pods.remove(&key) } else { None };
        let object = indexed.as_ref().unwrap_or(object);
        for owner in owner_uids(object) {
            if let Some(owned) = self.by_owner.get_mut(&owner) {
                owned.remove(&(resource.plural, key.clone()));
                if owned.is_empty() {
                    self.by_owner.remove(&owner);
                }
            }
        }

        if let Some(pods) = indexed.as_deref().and_then(app_of).and_then(|app| self.by_app.get_mut(&app)) {
            pods.remove(&key);
        }
        let node = node_of(object);
        if indexed.is_some() && !node.is_empty() {
            if let Some(pods) = self.by_node.get_mut(node) {
                pods.remove(&key);
            }
            self.adjust_pod_count(node, -slots_used(object));
            self.adjust_replica_count(object, -1);
            self.node_cache.remove_pod(object);
            if let (Some(octet), Some(used)) = (pod_ip_octet(object), self.addresses.get_mut(node)) {
                used.remove(&octet);
            }
        }

        if *resource == resources::NODES {
            self.node_cache.remove_node(name(object));
        } else if *resource == resources::VOLUME_ATTACHMENTS {
            let (node, volume) = parse_attachment(object);
            if let Some(volumes) = self.attached.get_mut(&node) {
                volumes.remove(&volume);
            }
        }
    }

    fn adjust_replica_count(&mut self, pod: &Value, delta: isize) {
        let owner = controller_uid(pod);
        if owner.is_empty() || !is_active(pod) {
            return;
        }
        let nodes = self.replicas_by_node.entry(owner.to_owned()).or_default();
        let count = nodes.entry(node_of(pod).to_owned()).or_default();
        *count = count.saturating_add_signed(delta);
        if *count == 0 {
            nodes.remove(node_of(pod));
        }
        if nodes.is_empty() {
            self.replicas_by_node.remove(owner);
        }
    }

    fn adjust_pod_count(&mut self, node: &str, delta: isize) {
        let count = self.pod_counts.entry(node.to_owned()).or_default();
        self.by_pod_count.remove(&(*count, node.to_owned()));
        *count = count.saturating_add_signed(delta);
        self.by_pod_count.insert((*count, node.to_owned()));
    }

    /// Iterates over all current and former nodes with their number of non-terminal pods, emptiest first.
    pub fn nodes_by_pod_count(&self) -> impl Iterator<Item = (usize, &str)> {
        self.by_pod_count.iter().map(|(count, node)| (*count, node.as_str()))
    }

    /// Returns the number of non-terminal pods on `node`.
    pub fn pod_count(&self, node: &str) -> usize {
        self.pod_counts.get(node).copied().unwrap_or_default()
    }

    /// Returns the number of active pods per node for the controller with the given UID. Nodes with none are
    /// omitted.
    pub fn replicas_by_node(&self, controller: &str) -> Option<&HashMap<String, usize>> {
        self.replicas_by_node.get(controller)
    }

    /// Returns the names of the volumes attached to `node`.
    pub fn attached_to(&self, node: &str) -> Option<&BTreeSet<String>> {
        self.attached.get(node)
    }

    /// Returns the lowest unused last octet in the node's pod network, or `None` if the network is full.
    pub fn free_ip_octet(&self, node: &str) -> Option<u8> {
        let used = self.addresses.get(node);
        (2..=254).find(|octet| used.is_none_or(|used| !used.contains(octet)))
    }

    pub fn pod(&self, key: &Key) -> Option<&Object> {
        self.pods.get(key)
    }

    /// Iterates over the pods in `namespace`, sorted by name.
    pub fn pods_in(&self, namespace: &str) -> impl Iterator<Item = &Object> {
        let start = Key::new(namespace, "");
        let from_start = self.pods.range(start.clone()..);
        from_start.take_while(move |(key, _)| key.namespace == start.namespace).map(|(_, pod)| pod)
    }

    /// Returns the pods in `namespace` that a label selector matches, sorted by name.
    pub fn pods_matching(&self, namespace: &str, selector: &Value) -> Vec<&Object> {
        let is_match = |pod: &&Object| matches(selector, labels(pod));
        let Some(app) = selector["matchLabels"]["app"].as_str() else {
            return self.pods_in(namespace).filter(is_match).collect();
        };
        let keys = self.by_app.get(&Key::new(namespace, app)).into_iter().flatten();
        keys.filter_map(|key| self.pods.get(key)).filter(is_match).collect()
    }

    /// Iterates over the pods bound to `node`.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Object> {
        self.by_node.get(node).into_iter().flatten().filter_map(|key| self.pods.get(key))
    }

    /// Iterates over the pods owned by the object with UID `owner`.
    pub fn pods_of(&self, owner: &str) -> impl Iterator<Item = &Object> {
        self.owned_by(owner).filter(|(plural, _)| *plural == "pods").filter_map(|(_, key)| self.pods.get(key))
    }

    /// Iterates over the objects owned by the object with UID `owner`, as plural resource name and key.
    pub fn owned_by(&self, owner: &str) -> impl Iterator<Item = &(&'static str, Key)> {
        self.by_owner.get(owner).into_iter().flatten()
    }
}

fn app_of(pod: &Value) -> Option<Key> {
    Some(Key::new(namespace(pod), labels(pod)["app"].as_str()?))
}

fn owner_uids(object: &Value) -> impl Iterator<Item = String> {
    items(object, "/metadata/ownerReferences").iter().map(|owner| text(owner, "/uid").to_owned())
}

/// Returns the last octet of the pod's IP, or `None` if it has no IP or uses the host network.
fn pod_ip_octet(pod: &Value) -> Option<u8> {
    let octet = text(pod, "/status/podIP").rsplit('.').next().filter(|_| pod["spec"]["hostNetwork"] != true);
    octet?.parse().ok()
}

/// Returns the node name and volume name of a VolumeAttachment.
fn parse_attachment(object: &Value) -> (String, String) {
    let field = |pointer| text(object, pointer).to_owned();
    (field("/spec/nodeName"), field("/spec/source/persistentVolumeName"))
}

/// Returns 1 if the pod counts toward its node's pod capacity, otherwise 0.
fn slots_used(pod: &Value) -> isize {
    isize::from(!is_terminal(pod))
}
