//! Renders a chart as a Mermaid Gantt diagram, which GitHub and GitLab display.

use pitstop_domain::Stamp;
use pitstop_domain::base::document::{Block, Document};
use pitstop_domain::observe::chart::{BarKind, ChartRow, RowState};
use std::cmp::Reverse;

/// More nodes would be unreadable, and Mermaid refuses a diagram of more than 50,000 characters.
const MAX_NODES: usize = 24;
const MAX_BARS_PER_NODE: usize = 12;
const MAX_NAME_LENGTH: usize = 63;

/// Writes the diagram of the nodes that have bars. Of many nodes, it shows the unfinished and the slowest.
pub(super) fn write(page: &mut Document, rows: &[ChartRow]) {
    let mut shown: Vec<&ChartRow> = rows.iter().filter(|row| row.duration().is_some()).collect();
    let total = shown.len();
    if total == 0 {
        return;
    }

    shown.sort_by_key(|row| (row.state == RowState::Done, Reverse(row.duration())));
    shown.truncate(MAX_NODES);
    shown.sort_by_key(|row| row.bars.first().map(|bar| bar.from));

    let mut source =
        "gantt\n    dateFormat YYYY-MM-DD HH:mm:ss\n    axisFormat %H:%M:%S\n    todayMarker off".to_owned();
    for row in shown {
        source += &format!("\n    section {}", plain_name(row.node.as_str()));
        let bars = row
            .bars
            .iter()
            .filter(|bar| bar.kind != BarKind::Expected && bar.to.0 / 1000 > bar.from.0 / 1000);

        for bar in bars.take(MAX_BARS_PER_NODE) {
            let tag = match bar.kind {
                BarKind::Blocked | BarKind::AppDown => "crit, ",
                BarKind::Drain | BarKind::AppDegraded => "active, ",
                BarKind::Other | BarKind::Drained | BarKind::Verify => "done, ",
                BarKind::Down | BarKind::Expected => "",
            };
            source += &format!(
                "\n    {} :{tag}{}, {}",
                bar.kind.label(),
                format_time(bar.from),
                format_time(bar.to)
            );
        }
    }

    let caption = (total > MAX_NODES)
        .then(|| format!("The diagram shows {MAX_NODES} of {total} nodes: the unfinished and the slowest."));
    page.blocks.push(Block::Diagram { source, caption });
}

/// Replaces every character that a Kubernetes name cannot have, because Mermaid has no reliable way to escape
/// one.
fn plain_name(name: &str) -> String {
    let is_plain = |ch: char| ch.is_ascii_alphanumeric() || matches!(ch, '-' | '.');
    let plain: String =
        name.chars().take(MAX_NAME_LENGTH).map(|ch| if is_plain(ch) { ch } else { '_' }).collect();
    if plain.is_empty() { "_".to_owned() } else { plain }
}

/// Formats the time in UTC without a zone, so that every reader sees the same times as in the text.
fn format_time(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0).unwrap_or_default().strftime("%Y-%m-%d %H:%M:%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::report::to_markdown;

    fn row(name: &str, seconds: i64) -> ChartRow {
        let mut row = ChartRow::new(&name.into(), "workers", RowState::Done);
        row.push(BarKind::Drain, Stamp(0), Stamp(seconds * 1000));
        row
    }

    #[test]
    fn name_cannot_leave_its_line() {
        let mut page = Document::default();
        write(&mut page, &[row("a\n```\n<img>;%%{init}#:x", 5)]);
        assert!(
            to_markdown(&page).contains("    section a______img_____init___x\n"),
            "{}",
            to_markdown(&page)
        );
        assert_eq!(to_markdown(&page).matches("```").count(), 2);
    }

    #[test]
    fn large_chart_keeps_the_slowest_nodes() {
        let rows: Vec<ChartRow> = (1..=500).map(|number| row(&format!("n{number}"), number)).collect();
        let mut page = Document::default();
        write(&mut page, &rows);
        assert_eq!(to_markdown(&page).matches("section ").count(), MAX_NODES);
        assert!(
            to_markdown(&page).contains("section n500\n") && !to_markdown(&page).contains("section n1\n")
        );
    }
}
