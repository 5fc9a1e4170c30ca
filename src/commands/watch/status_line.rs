//! The status line of `pitstop watch`, and when it is worth printing.

use crate::domain::base::text::{abbreviate, and_more, join, prefixed};
use crate::domain::observe::impact::whole_seconds;
use crate::domain::observe::timing::{QUIET, WATCH_LAG};
use crate::domain::observe::verdict::{Cause, Extent, Judgment, Topic, UpdateVerdict};
use crate::domain::observe::watched_update::{NodePhase, format_hour_minute};
use crate::domain::{NodeTracker, Stamp, WatchedUpdate};
use std::time::Duration;

/// After this long without a line, one shows that the watch still runs.
const MAX_SILENCE: Duration = Duration::from_mins(5);
/// One event can reach the watch in two parts, between which the cluster looks better than it is.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// Beyond this many causes, a line only shows new ones.
const USUAL_CAUSES: usize = 2;
const MAX_CAUSES: usize = 3;
const MAX_NODES: usize = 2;

/// What a line reports. A change of anything else prints none.
struct News {
    verdict: UpdateVerdict,
    count: String,
    topics: Vec<Topic>,
}

#[derive(Default)]
pub(super) struct StatusLines {
    last: Option<(News, Stamp)>,
    /// When the last line was still current.
    confirmed_at: Stamp,
}

impl StatusLines {
    /// Returns the line to print now, if any. `is_roll` is whether the activity is known to be a rolling update.
    pub fn next(
        &mut self,
        update: &WatchedUpdate,
        judgment: &Judgment,
        is_roll: bool,
        at: Stamp,
    ) -> Option<String> {
        let topics: Vec<Topic> = judgment.causes.iter().map(|cause| cause.topic.clone()).collect();
        let news = News { verdict: judgment.verdict, count: format_count(update, is_roll), topics };
        if !self.is_due(&news, at) {
            return None;
        }

        let known = self.last.take().map(|(last, _)| last.topics).unwrap_or_default();
        let mut text = describe(update, &judgment.causes, &known, is_roll, at);
        text += &prefixed("; ", describe_ended_outages(update, &known));

        let line = format!("{:<7}  {}  {text}", news.verdict.label(), news.count);
        self.last = Some((news, at));
        self.confirmed_at = at;
        Some(line)
    }

    /// A worse verdict is printed at once. Other changes within a few seconds share a line.
    fn is_due(&mut self, news: &News, at: Stamp) -> bool {
        let Some((last, printed)) = &self.last else { return true };
        let silence = at.since(*printed);
        let outdated_for = at.since(self.confirmed_at);

        // Causes are ranked by their durations too, so their order can change at any time.
        let has_new_topic = news.topics.iter().any(|topic| !last.topics.contains(topic));
        if news.verdict > last.verdict {
            true
        } else if news.verdict < last.verdict {
            silence >= WATCH_LAG && outdated_for >= SETTLING_TIME
        } else if has_new_topic || news.count != last.count {
            silence >= WATCH_LAG
        } else if news.topics.len() < last.topics.len() {
            // The next line usually follows soon, and then covers this.
            outdated_for >= QUIET
        } else {
            self.confirmed_at = at;
            silence >= MAX_SILENCE
        }
    }
}

/// Describes the applications that were down at the previous line, which had the topics `known`.
fn describe_ended_outages(update: &WatchedUpdate, known: &[Topic]) -> Option<String> {
    let mut ended = Vec::new();
    for topic in known {
        if let Topic::Outage(app, Extent::AllReplicas | Extent::OnlyReplica) = topic
            && let Some(outage) = update.applications().outages.iter().rfind(|outage| outage.app == *app)
            && outage.is_over
        {
            ended.push(format!("{} was down for {}", app.path(), whole_seconds(outage.duration())));
        }
    }
    (!ended.is_empty()).then(|| abbreviate(ended, 1))
}

/// Formats the finished nodes, such as `1/4`. A new node counts only once the Node that it replaces is deleted,
/// which some tools never do, so it is shown beside them.
fn format_count(update: &WatchedUpdate, is_roll: bool) -> String {
    if !is_roll {
        return format!(
            "{}/?",
            update.touched_nodes().filter(|track| track.phase == NodePhase::Done).count()
        );
    }

    let (done, total) = update.progress();
    match count_new_nodes(update) {
        0 => format!("{done}/{total}"),
        new => format!("{done}/{total} +{new} new"),
    }
}

fn describe(update: &WatchedUpdate, causes: &[Cause], known: &[Topic], is_roll: bool, at: Stamp) -> String {
    let is_new = |cause: &Cause| !known.contains(&cause.topic);
    // A pod that is permanently lost is worth one line, and is in the result.
    let is_past = |cause: &Cause| {
        cause.verdict == UpdateVerdict::Ok && !matches!(cause.topic, Topic::Forecast(_) | Topic::Outage(..))
    };
    let causes: Vec<&Cause> = causes.iter().filter(|cause| is_new(cause) || !is_past(cause)).collect();

    let progress = describe_progress(update, is_roll, at);
    let Some(worst) = causes.first() else { return progress };
    let (usual, others) = causes.split_at(causes.len().min(USUAL_CAUSES));
    let shown: Vec<&&Cause> =
        usual.iter().chain(others.iter().filter(|cause| is_new(cause))).take(MAX_CAUSES).collect();
    let text = join(shown.iter().map(|cause| &cause.text), "; ") + &and_more(causes.len() - shown.len());

    // These name their node, and leave no estimate.
    if shown.iter().any(|cause| matches!(cause.topic, Topic::Stall(..) | Topic::Pace | Topic::Cluster)) {
        let is_left_over = |track: &&NodeTracker| track.phase == NodePhase::Down && !track.is_gone;
        if count_new_nodes(update) > 0 && update.active_nodes().iter().any(is_left_over) {
            return format!("{text}; a new node counts once the old Node is deleted");
        }
        return text;
    }
    if worst.verdict == UpdateVerdict::Ok && !matches!(worst.topic, Topic::Outage(..)) {
        format!("{progress}; {text}")
    } else {
        format!("{text}; {progress}")
    }
}

fn count_new_nodes(update: &WatchedUpdate) -> usize {
    update.surge_nodes().filter(|track| track.phase == NodePhase::Done && !track.was_unready).count()
}

/// Describes the current nodes and the end, such as `worker-2 is draining, ends about 14:14Z`.
fn describe_progress(update: &WatchedUpdate, is_roll: bool, at: Stamp) -> String {
    let active = update.active_nodes();
    let latest = update
        .touched_nodes()
        .filter(|track| track.phase == NodePhase::Done)
        .max_by_key(|track| track.done_at);
    let nodes = match (active.is_empty(), latest) {
        (false, _) => abbreviate(active.iter().copied().map(describe_node), MAX_NODES),
        (true, Some(track)) => describe_node(track),
        (true, None) if update.progress().0 > 0 => "waiting for the next node".to_owned(),
        (true, None) => "waiting for the first node".to_owned(),
    };
    if !is_roll {
        return format!("{nodes}; no rolling update is evident yet");
    }

    let has_pending_nodes = update.counted_nodes().any(NodeTracker::is_pending);
    match update.estimate(at) {
        Ok(_) if update.is_tentative() => nodes,
        Ok(estimate) => format!("{nodes}, ends about {}Z", format_hour_minute(estimate.ends)),
        Err(closing) if active.is_empty() && !has_pending_nodes => closing,
        Err(_) => nodes,
    }
}

fn describe_node(track: &NodeTracker) -> String {
    let state = match track.phase {
        _ if track.is_gone => "removed",
        NodePhase::Draining if track.load.is_known && track.load.left == 0 => "drained",
        NodePhase::Ready => "Ready again",
        phase => phase.label(),
    };
    format!("{} is {state}", track.name)
}
