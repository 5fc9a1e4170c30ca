//! The details page for a data source. It shows in full why the source has no data, which the panes truncate.

use super::{ago, list};
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::domain::feed::{Liveness, Source};

/// Returns the lines of a data source's page.
pub(super) fn facts(model: &Model, source: Source) -> Vec<Fact> {
    let mut facts = match model.known.sources.get(&source) {
        None | Some(Liveness::Connecting) => {
            vec![Fact::toned(FactTone::Attention, "state", "connecting")]
        }
        Some(Liveness::Absent(why)) => vec![Fact::toned(FactTone::Attention, "not available", &**why)],
        Some(Liveness::Failing { last, report }) => {
            let mut facts = vec![Fact::toned(FactTone::Bad, "failed", &*report.message)];
            facts.extend(list(FactTone::Plain, "because", report.causes.iter().cloned()));
            facts.extend(report.hint.iter().map(|hint| Fact::toned(FactTone::Attention, "next", &**hint)));
            facts.extend(last.map(|at| Fact::plain("last answer", ago(model, at))));
            facts
        }
        Some(Liveness::Live(at)) => vec![Fact::plain("answered", ago(model, *at))],
    };
    let access =
        model.known.cluster.etcd.as_ref().filter(|_| source == Source::Etcd).map(|view| view.access.as_str());
    facts.extend(access.filter(|words| !words.is_empty()).map(|words| Fact::plain("reached", words)));
    facts
}
