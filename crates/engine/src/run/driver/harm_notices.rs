//! Reports what a run has broken as soon as its record of impact shows that, and which applications are down.

use crate::context::RunContext;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::observe::impact::{AppOutage, Impact, Sign};
use pitstop_domain::observe::timing::BLIP;
use pitstop_domain::{RunChange, RunView};
use std::collections::BTreeSet;

/// The result lists any further applications.
const MAX_REPORTED: usize = 8;

#[derive(Default)]
pub(super) struct HarmNotices {
    reported: BTreeSet<Application>,
    down: Vec<String>,
    broken_before: Vec<String>,
}

impl HarmNotices {
    pub(super) async fn update(&mut self, shared: &RunContext) {
        let broken_before = shared.broken_before();
        let (news, down) =
            shared.with_impact(|impact| (self.take_news(impact, &broken_before), list_down(impact)));
        if down != self.down || broken_before != self.broken_before {
            self.down.clone_from(&down);
            self.broken_before.clone_from(&broken_before);
            shared.events.emit(RunChange::Down { apps: down, broken_before }).await;
        }

        let Some(step) = shared.events.with_view(RunView::current).flatten() else { return };
        for text in news {
            shared.events.warn(step, text).await;
        }
    }

    fn take_news(&mut self, impact: &Impact, broken_before: &[String]) -> Vec<String> {
        // The plan has shown the pods that are starting, or that wait for their node.
        let broken = impact.apps.current().into_iter().filter(|outage| outage.sign == Some(Sign::Fault));
        let is_news =
            |it: &&AppOutage| !it.is_over && !it.is_earlier && it.is_down() && it.duration() >= BLIP;
        let others = impact.apps.unrelated.iter().chain(&impact.bystanders).filter(is_news);

        let mut news = Vec::new();
        for outage in broken.chain(others).filter(|it| !broken_before.contains(&it.app.path())) {
            if self.reported.len() < MAX_REPORTED && self.reported.insert(outage.app.clone()) {
                news.push(outage.headline());
            }
        }
        news
    }
}

fn list_down(impact: &Impact) -> Vec<String> {
    let down = impact.apps.outages.iter().filter(|outage| !outage.is_over);
    Vec::from_iter(down.map(|outage| outage.app.path()).collect::<BTreeSet<_>>())
}
