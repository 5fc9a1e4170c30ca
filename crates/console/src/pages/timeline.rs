//! The timeline page of a rolling update.

use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::observe::watched_update::TimelineEvent;

/// Returns the timeline's events, newest first.
pub(super) fn facts(model: &Model) -> Vec<Fact> {
    let timeline = &model.watch.update.timeline;
    let lines = model.watch.update.visible_timeline().rev().map(|line| {
        let tone = match line.event {
            TimelineEvent::Failed => FactTone::Bad,
            TimelineEvent::Blocked
            | TimelineEvent::WillBlock
            | TimelineEvent::Stuck
            | TimelineEvent::Unwatched
            | TimelineEvent::Flapped
            | TimelineEvent::GivenUp => FactTone::Attention,
            TimelineEvent::Done | TimelineEvent::Ended => FactTone::Good,
            _ => FactTone::Plain,
        };
        Fact::with_tone(tone, &line.at.time_of_day(), line.text.clone())
    });

    let mut facts: Vec<Fact> = lines.collect();
    if facts.is_empty() {
        facts.push(Fact::plain("", "no events yet"));
    }
    if timeline.dropped() > 0 {
        facts.push(Fact::with_tone(FactTone::Dim, "", format!("{} older lines dropped", timeline.dropped())));
    }
    facts
}
