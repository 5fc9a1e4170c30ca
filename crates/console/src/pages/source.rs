//! The details page for a data source. It shows in full why the source has no data, which the panes truncate.

use super::format_ago;
use crate::model::Model;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::{Liveness, Source};

/// Returns the lines of a data source's page.
pub(super) fn facts(model: &Model, source: Source) -> Vec<Fact> {
    let mut facts = match model.known.sources.get(&source) {
        None | Some(Liveness::Connecting) => {
            vec![Fact::with_tone(FactTone::Attention, "state", "connecting")]
        }
        Some(Liveness::Absent(reason)) => {
            vec![Fact::with_tone(FactTone::Attention, "unavailable", reason.as_str())]
        }
        Some(Liveness::Failing { last, report: failure }) => {
            let mut facts = vec![Fact::with_tone(FactTone::Bad, "failed", &*failure.message)];
            facts.extend(labeled_list(FactTone::Plain, "cause", failure.causes.iter().cloned()));
            facts.extend(
                failure.hint.iter().map(|hint| Fact::with_tone(FactTone::Attention, "hint", &**hint)),
            );
            facts.extend(last.map(|at| Fact::plain("last response", format_ago(model, at))));
            facts
        }
        Some(Liveness::Live(at)) => vec![Fact::plain("last response", format_ago(model, *at))],
    };

    let access =
        model.known.cluster.etcd.as_ref().filter(|_| source == Source::Etcd).map(|view| view.access.as_str());
    facts.extend(access.filter(|text| !text.is_empty()).map(|text| Fact::plain("access", text)));
    facts
}
