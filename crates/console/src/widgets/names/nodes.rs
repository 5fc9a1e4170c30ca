//! Finds a short, unique form of each long node name, without its domain, shared prefix and hashes.

use pitstop_domain::base::table::KeySetId;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

/// A name of this length is left as it is.
const SHORT_ENOUGH: usize = 20;

#[derive(Debug, Default)]
pub struct ShortNodeNames {
    /// The short forms, by full name.
    forms: HashMap<String, String>,
    /// The length of each name without the domain that all share.
    host_lengths: HashMap<String, usize>,
}

impl ShortNodeNames {
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let names: Vec<&str> = names.into_iter().collect();
        Self { forms: unique_forms(&names), host_lengths: host_lengths(&names) }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.forms.get(name).map(String::as_str)
    }

    pub fn without_domain<'n>(&self, name: &'n str) -> &'n str {
        self.host_lengths.get(name).map_or(name, |length| &name[..*length])
    }
}

fn unique_forms(names: &[&str]) -> HashMap<String, String> {
    let (long, short): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| name.len() > SHORT_ENOUGH);
    if long.is_empty() {
        return HashMap::new();
    }
    let long: BTreeSet<&str> = long.into_iter().collect();
    let prefixes = shared_prefixes(&long);
    let forms: Vec<Vec<String>> = long.iter().map(|name| forms(name, &prefixes)).collect();

    let mut uses: HashMap<&str, usize> = HashMap::new();
    for form in forms.iter().flatten().map(String::as_str).chain(short) {
        *uses.entry(form).or_default() += 1;
    }

    let mut chosen = HashMap::new();
    for (name, forms) in long.iter().zip(&forms) {
        if let Some(form) = forms.iter().find(|form| uses[form.as_str()] == 1) {
            chosen.insert((*name).to_owned(), form.clone());
        }
    }
    chosen
}

/// Finds the longest domain that all names with a domain share, and returns their lengths without it.
fn host_lengths(names: &[&str]) -> HashMap<String, usize> {
    // Some providers name a node by its IP address.
    let has_domain = |name: &str| {
        name.rsplit_once('.').is_some_and(|(_, last)| !last.bytes().all(|byte| byte.is_ascii_digit()))
    };
    let (qualified, plain): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| has_domain(name));
    let Some(first) = qualified.first() else { return HashMap::new() };

    let plain: BTreeSet<&str> = plain.into_iter().collect();
    let can_lose =
        |name: &str, domain: &str| name.strip_suffix(domain).is_some_and(|host| !plain.contains(host));
    let mut domains = first.match_indices('.').map(|(start, _)| &first[start..]);
    let Some(domain) = domains.find(|domain| qualified.iter().all(|name| can_lose(name, domain))) else {
        return HashMap::new();
    };
    qualified.iter().map(|name| ((*name).to_owned(), name.len() - domain.len())).collect()
}

fn host_parts(name: &str) -> Vec<&str> {
    name.split('.').next().unwrap_or(name).split('-').collect()
}

/// Returns the leading words that all names with the same first word share, by that word.
fn shared_prefixes<'a>(names: &BTreeSet<&'a str>) -> HashMap<&'a str, Vec<&'a str>> {
    let mut prefixes: HashMap<&str, Vec<&str>> = HashMap::new();
    for name in names {
        let words = host_parts(name);
        let prefix = prefixes.entry(words[0]).or_insert_with(|| words.clone());
        let shared = prefix.iter().zip(&words).take_while(|(first, second)| first == second).count();
        prefix.truncate(shared);
    }
    prefixes
}

/// Returns the shorter forms of `name`, the shortest first.
fn forms(name: &str, prefixes: &HashMap<&str, Vec<&str>>) -> Vec<String> {
    let words = host_parts(name);
    let mut forms = Vec::new();

    if words.join("-").len() > SHORT_ENOUGH
        && let [leading @ .., last] = &words[..]
        && !leading.is_empty()
    {
        let own = &leading[prefixes[words[0]].len().min(leading.len())..];
        let mut kept: Vec<&str> = own.iter().copied().filter(|word| !super::is_hash(word)).collect();
        if kept.concat().len() < 3 {
            // In a single pool everything is shared, but a bare suffix would not look like a node.
            kept = leading.iter().copied().filter(|word| !super::is_hash(word)).collect();
            while kept.len() > 1 && kept.join("-").len() + last.len() >= SHORT_ENOUGH {
                kept.pop();
            }
        }

        forms.push(if kept == own {
            format!("…{}-{last}", kept.join("-"))
        } else {
            format!("{}…{last}", kept.join("-"))
        });
        forms.push(format!("…{}", [own, &[*last]].concat().join("-")));
    }

    forms.extend(name.match_indices('.').map(|(end, _)| name[..end].to_owned()));
    forms.dedup();
    forms
}

/// Keeps the short forms until a node joins or leaves. A clone starts empty, and all caches compare equal.
#[derive(Debug, Default)]
pub struct NodeNameCache(Mutex<(KeySetId, Arc<ShortNodeNames>)>);

impl NodeNameCache {
    pub fn get(&self, nodes: KeySetId, build: impl FnOnce() -> ShortNodeNames) -> Arc<ShortNodeNames> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.0 != nodes {
            *cached = (nodes, Arc::new(build()));
        }
        cached.1.clone()
    }
}

impl Clone for NodeNameCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for NodeNameCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
