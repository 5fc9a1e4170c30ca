//! The applications that a rolling update affects: their lines in the pane, and the way to their pods.

use crate::dialogs::pod_list::{self, BrowseScope};
use crate::model::{Model, Pane};
use crate::update::msg::Effect;
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use pitstop_domain::base::text::{abbreviate, and_more};
use pitstop_domain::observe::impact::AppOutage;
use ratatui::text::Line;

/// Renders up to `limit` applications, worst first, and one line for those that are broken for another
/// reason.
pub(super) fn lines<'a>(style: &FrameStyle, model: &Model, limit: usize, max_width: usize) -> Vec<Line<'a>> {
    let update = &model.watch.update;
    let glyphs = style.glyphs;
    let line = |tone, text: &str| style.line(tone, style.names.fit_sentence(text, max_width));
    if update.are_applications_unknown() {
        return vec![line(
            Tone::Unknown,
            &format!("{} applications unknown: cannot read pods", glyphs.unknown),
        )];
    }

    let current = update.applications().current();
    let mut lines = Vec::new();
    for (index, outage) in current.iter().take(limit).enumerate() {
        let (glyph, tone) = match (outage.is_down(), outage.is_notable()) {
            (true, _) => (glyphs.bad, Tone::Bad),
            (false, true) => (glyphs.warn, Tone::Warn),
            (false, false) => (glyphs.running, Tone::Muted),
        };

        // Only the worst gets a second line for its reason.
        let text = format!("{} {}", outage.app.path(), outage.status());
        let parts =
            if index == 0 { style.wrap_sentence(&text, max_width.saturating_sub(2)) } else { vec![text] };
        let Some((first, rest)) = parts.split_first() else { continue };

        lines.push(line(tone, &format!("{glyph} {first}")));
        if !rest.is_empty() {
            lines.push(line(tone, &format!("  {}", rest.join(" "))));
        }
    }

    if current.len() > limit {
        lines.push(line(Tone::Muted, &format!("  and {} more", current.len() - limit)));
    }

    let record = update.applications();
    if let [app, others @ ..] = &record.unstable[..] {
        lines.push(line(Tone::Bad, &format!("{} {}{}", glyphs.bad, app.summary(), and_more(others.len()))));
    }
    if let Some(job) = record.lasting_job_failures().next().or(record.failed_jobs.first()) {
        let (glyph, tone) =
            if job.has_later_run { (glyphs.warn, Tone::Warn) } else { (glyphs.bad, Tone::Bad) };
        lines.push(line(tone, &format!("{glyph} {job}{}", and_more(record.failed_jobs.len() - 1))));
    }
    if let [deletion, others @ ..] = &record.forced_deletions[..] {
        lines.push(line(Tone::Warn, &format!("{} {deletion}{}", glyphs.warn, and_more(others.len()))));
    }
    let lost = &update.applications().unmanaged;
    if !lost.is_empty() {
        lines.push(line(
            Tone::Warn,
            &format!("{} removed without a controller: {}", glyphs.warn, abbreviate(lost, 2)),
        ));
    }
    let (suspected, unrelated): (Vec<_>, Vec<_>) =
        update.applications().current_unrelated().into_iter().partition(|it| it.is_suspected);
    if !suspected.is_empty() {
        let names = suspected.iter().map(|outage| format!("{} {}", outage.app.path(), outage.state()));
        lines.push(line(
            Tone::Warn,
            &format!("{} {}; the update may be the cause", glyphs.warn, abbreviate(names, 2)),
        ));
    }
    if !unrelated.is_empty() {
        let names = unrelated.iter().map(|outage| format!("{} {}", outage.app.path(), outage.state()));
        lines.push(line(
            Tone::Muted,
            &format!("other  not attributed to the update: {}", abbreviate(names, 2)),
        ));
    }

    // While the update lasts, the chart and the events show these.
    if !update.is_rolling()
        && let [remark, others @ ..] = &update.remarks()[..]
    {
        lines.push(line(Tone::Muted, &format!("also   {remark}{}", and_more(others.len()))));
    }
    lines
}

/// Returns the applications that the pane lists.
pub(crate) fn listed(model: &Model) -> Vec<&AppOutage> {
    let record = model.watch.update.applications();
    let current = record.current();
    if current.is_empty() { record.current_unrelated() } else { current }
}

/// Returns whether Enter leads to the applications rather than to a selected node.
pub(crate) fn can_open(model: &Model) -> bool {
    model.focus == Pane::WatchedUpdate
        && model.lists.rolling_update.selected.is_none()
        && !listed(model).is_empty()
}

/// Opens the one pod that explains the outage, or else a list.
pub(crate) fn open(model: &mut Model) -> Vec<Effect> {
    let scope = match listed(model)[..] {
        [AppOutage { pod: Some(pod), .. }] => return crate::update::pods::open_page(model, pod.clone()),
        [outage] => BrowseScope::Namespace(outage.app.namespace.clone()),
        _ => BrowseScope::Affected,
    };
    pod_list::open_list(model, scope);
    Vec::new()
}
