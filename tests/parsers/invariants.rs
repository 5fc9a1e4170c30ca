//! What must hold for every input of the parsers. The property tests and the fuzzer share these checks.

use flate2::Compression;
use flate2::write::GzEncoder;
use pitstop::domain::base::text::is_unprintable;
use pitstop::domain::{Failure, RunView};
use pitstop_backend::monitoring::{Labels, Matchers, SilenceRule};
use pitstop_engine::attach::Status;
use pitstop_engine::journal::{JournalCopy, Origin, Record, read_node_runs};
use std::io::Write as _;

/// Half of the memory limit in the chart.
pub const MAX_MEMORY: u64 = 256 << 20;

/// Wraps `text` in gzip framing without compressing it.
pub fn store(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(text).expect("written");
    encoder.finish().expect("gzip")
}

/// Returns the result of `parse` and its peak memory, which must be within the limit.
pub fn measure<T>(parse: impl FnOnce() -> T) -> (T, u64) {
    let mut result = None;
    let peak = allocation_counter::measure(|| result = Some(parse())).bytes_max;
    assert!(peak < MAX_MEMORY, "{peak} bytes");
    (result.expect("a result"), peak)
}

fn assert_printable<'a>(texts: impl IntoIterator<Item = &'a str>) {
    for text in texts {
        assert!(!text.contains(is_unprintable), "{text:?}");
    }
}

/// Calls what the commands call on any view that they show.
fn inspect_view(view: &RunView) {
    let steps = view.steps.iter().flat_map(|step| [step.step.what.as_str(), &step.step.command]);
    let nodes = view.nodes.iter().map(|node| node.as_str());
    assert_printable(steps.chain(nodes).chain(view.left.iter().chain(&view.held).map(String::as_str)));
    std::hint::black_box((view.current(), view.leftovers(), view.run_ids(), view.check_target()));
    if view.is_consistent() {
        std::hint::black_box((
            view.failed_checks(),
            view.roll.as_ref().map(|roll| roll.progress_summary(view)),
        ));
    }
}

/// Reads a journal copy. Whatever is accepted must be marked as imported, and so has no approval.
pub fn check_copy(bytes: &[u8]) -> Result<Record, Failure> {
    let (result, _) = measure(|| JournalCopy::unpack(bytes, "sim", "a test")?.record());
    let record = result.inspect_err(|failure| assert_printable([failure.message.as_str()]))?;
    for run in read_node_runs(&record).iter().chain([&record]) {
        for header in run.later_headers.iter().chain([&run.header]) {
            assert_eq!((&header.origin, header.context.as_str()), (&Origin::Imported, "sim"));
            assert_printable([header.holder.as_str(), header.run.as_str()]);
        }
        assert_eq!(run.approval, None);
        run.view.iter().for_each(inspect_view);
        std::hint::black_box((run.leftovers(), run.course(), run.request()));
    }
    Ok(record)
}

/// Reads a published status.
pub fn check_status(bytes: &[u8]) -> Result<RunView, Failure> {
    let (result, _) = measure(|| Status::decode(bytes));
    let status = result.inspect_err(|failure| assert_printable([failure.message.as_str()]))?;
    inspect_view(&status.view);
    Ok(status.view)
}

/// Parses matchers. Whatever is accepted has no invisible character, and means the same after it is stored.
pub fn check_matchers(text: &str) {
    let ((matchers, rule), _) =
        measure(|| (Matchers::try_from(text.to_owned()), SilenceRule::try_from(text.to_owned())));
    if let Ok(rule) = rule {
        assert_eq!(SilenceRule::try_from(rule.to_string()), Ok(rule));
    }
    let Ok(matchers) = matchers else { return };
    assert!(!text.contains(|ch: char| is_unprintable(ch) && !ch.is_whitespace() || "“”‘’".contains(ch)));
    let stored = Matchers::try_from(matchers.to_string()).expect("accepted again");
    assert!(matchers.covers(&stored));
    for labels in [Labels::new(), Labels::from([("severity".to_owned(), "critical".to_owned())])] {
        assert_eq!(matchers.matches(&labels), stored.matches(&labels));
    }
}
