//! Reports the changes of the applications' outages in the timeline, each once.

use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::workload::apps::Application;
use crate::observe::impact::{AppOutage, AppRecord, Prospect, whole_seconds};
use crate::observe::timing::BLIP;
use crate::observe::watched_update::{TimelineEntry, TimelineEvent};
use serde::{Deserialize, Serialize};

/// What the timeline has last said about an application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Announced {
    app: Application,
    event: TimelineEvent,
    prospect: Prospect,
    #[serde(default)]
    why: Option<String>,
    #[serde(default)]
    at: Stamp,
}

impl Announced {
    /// A new reason is announced less and less often, because those of a failing pod alternate.
    fn is_current(&self, outage: &AppOutage, now: Stamp) -> bool {
        let is_recent = now.since(self.at) < BLIP.max(outage.duration() / 2);
        self.event == event_of(outage)
            && self.prospect >= outage.prospect
            && (self.why == outage.why || is_recent)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Announcements(Vec<Announced>);

impl Announcements {
    /// Returns an entry for each application whose state differs from what was last announced.
    pub fn update(&mut self, record: &AppRecord, now: Stamp) -> Vec<TimelineEntry> {
        let mut current = record.current();
        let is_news = |outage: &&AppOutage| {
            outage.is_suspected || (outage.is_down() && !outage.is_earlier && outage.duration() >= BLIP)
        };
        current.extend(record.current_unrelated().into_iter().filter(is_news));

        let mut earlier = std::mem::take(&mut self.0);
        let mut entries = Vec::new();
        for outage in current {
            let previous =
                earlier.iter().position(|it| it.app == outage.app).map(|index| earlier.swap_remove(index));
            if previous.is_none() && !outage.is_notable() {
                continue;
            }
            if let Some(previous) = previous.filter(|it| it.is_current(outage, now)) {
                self.0.push(previous);
                continue;
            }

            let event = event_of(outage);
            entries.push(entry_about(outage, now, event, describe_state(outage)));
            self.0.push(Announced {
                app: outage.app.clone(),
                event,
                prospect: outage.prospect,
                why: outage.why.clone(),
                at: now,
            });
        }

        for ended in earlier {
            let periods = record.caused().chain(&record.unrelated).filter(|it| it.app == ended.app);
            let periods: Vec<&AppOutage> = periods.collect();
            let Some(last) = periods.iter().filter(|it| it.is_over).max_by_key(|it| it.until) else {
                continue;
            };

            let text = match periods.iter().find(|it| !it.is_over) {
                Some(rest) => format!(
                    "{} has {}/{} Ready; none is missing because of the update",
                    last.app.path(),
                    rest.ready,
                    rest.desired
                ),
                None if let Some(down) =
                    periods.iter().find(|it| it.is_down() && it.until == last.from && !last.is_down()) =>
                {
                    format!(
                        "{} has recovered; it was down for {}",
                        last.app.path(),
                        whole_seconds(down.duration())
                    )
                }
                None => format!(
                    "{} is no longer {} after {}",
                    last.app.path(),
                    last.state(),
                    whole_seconds(last.duration())
                ),
            };
            entries.push(entry_about(last, now, TimelineEvent::AppRecovered, text));
        }
        entries
    }
}

fn event_of(outage: &AppOutage) -> TimelineEvent {
    match outage.node {
        Some(_) if outage.is_down() => TimelineEvent::AppDown,
        Some(_) => TimelineEvent::AppDegraded,
        None => TimelineEvent::AppUnrelated,
    }
}

fn describe_state(outage: &AppOutage) -> String {
    let cause = match &outage.node {
        Some(node) => format!("maintenance of {node}"),
        None if outage.is_suspected => "the update may have moved it before this watch".to_owned(),
        None => "not attributed to the update".to_owned(),
    };
    let why = prefixed(": ", outage.why.as_ref());
    format!(
        "{} is {} ({}/{} Ready; {cause}){why}",
        outage.app.path(),
        outage.state(),
        outage.ready,
        outage.desired
    )
}

fn entry_about(outage: &AppOutage, at: Stamp, event: TimelineEvent, text: String) -> TimelineEntry {
    TimelineEntry { at, event, node: outage.node.clone(), text, application: Some(Box::new(outage.clone())) }
}
