//! Joins what several runs have observed of the same applications.

use super::{AppOutage, AppRecord};

/// Joins the records of a run, its node runs and its remedies.
pub fn merge_records(records: Vec<AppRecord>) -> AppRecord {
    let mut all = AppRecord::default();
    for mut record in records {
        for (list, part) in all.lists_mut().into_iter().zip(record.lists_mut()) {
            list.append(part);
        }
        all.unmanaged.append(&mut record.unmanaged);
    }
    all.unmanaged.sort();
    all.unmanaged.dedup();

    // What one run takes for unrelated may be the work of another.
    for outage in std::mem::take(&mut all.unrelated) {
        let is_continued = |caused: &AppOutage| {
            let overlaps = caused.from < outage.until && (outage.from < caused.until || !caused.is_over);
            caused.app == outage.app && caused.is_down() == outage.is_down() && overlaps
        };
        if !all.caused().any(is_continued) {
            all.unrelated.push(outage);
        } else if outage.is_down() {
            all.outages.push(outage);
        } else {
            all.degraded.push(outage);
        }
    }

    for list in all.lists_mut() {
        *list = merge(std::mem::take(list));
    }
    all
}

/// Joins the outages that several runs have observed, as a drain and its remedy do.
fn merge(mut outages: Vec<AppOutage>) -> Vec<AppOutage> {
    outages.sort_by_key(|outage| (outage.app.clone(), outage.is_down(), outage.from));
    let mut merged: Vec<AppOutage> = Vec::new();
    for outage in outages {
        match merged.last_mut().filter(|last| {
            last.app == outage.app && last.is_down() == outage.is_down() && outage.from <= last.until
        }) {
            Some(last) => {
                let node = last.node.take().or(outage.node.clone());
                let is_overdue = last.is_overdue || outage.is_overdue;
                let later = if (outage.until, outage.is_over) > (last.until, last.is_over) {
                    outage
                } else {
                    last.clone()
                };
                *last = AppOutage { from: last.from, node, is_overdue, ..later };
            }
            None => merged.push(outage),
        }
    }

    merged.sort_by_key(|outage| std::cmp::Reverse(outage.duration()));
    merged
}
