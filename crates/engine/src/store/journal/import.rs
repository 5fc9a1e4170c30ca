//! Turns the compressed bytes of an in-cluster copy into journal lines that are safe to use, within a memory
//! limit.

use super::{JournalHeader, JournalLine, Origin, is_run_id, legacy, record};
use crate::store::untrusted::{BYTE_COST, Footprint, Rejection, sanitize_value};
use flate2::read::MultiGzDecoder;
use pitstop_domain::RunId;
use std::io::{BufRead, BufReader, Read};

/// The memory limit for one copy. A roll of 5,000 nodes fits, with about twenty resumes.
pub(crate) const MAX_COPY_MEMORY: usize = 112 << 20;
/// The memory limit for parsing one line. The largest is the plan.
pub(super) const MAX_LINE_MEMORY: usize = 32 << 20;

/// The memory that reading a copy may use. A copy that is rejected also counts, which bounds the time spent
/// on it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allowance {
    limit: usize,
    used: usize,
}

impl Allowance {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit: limit.min(MAX_COPY_MEMORY), used: 0 }
    }

    pub(crate) fn used(self) -> usize {
        self.used
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Rejection> {
        self.used = self.used.saturating_add(bytes);
        if self.used > self.limit { Err(Rejection::TooLarge(self.limit)) } else { Ok(()) }
    }

    fn line_limit(self) -> usize {
        self.limit.min(MAX_LINE_MEMORY)
    }
}

/// A line of a copy, which has been parsed, sanitized and stripped of approvals.
pub(super) struct ImportedLine {
    /// The run, if this line is a header.
    pub(super) header_of: Option<RunId>,
    /// The parsed value, serialized again. It contains no byte of the copy that the types did not accept.
    pub(super) text: String,
}

impl ImportedLine {
    fn parse(json: &[u8], context: &str) -> Result<Self, Rejection> {
        // serde would also accept an array, which no version writes.
        if !json.trim_ascii_start().starts_with(b"{") {
            return Err(Rejection::Damaged("not a JSON object".to_owned()));
        }

        let line = legacy::parse_line(json).map_err(|error| {
            record::newer_format_reason(json).map_or_else(|| error.into(), Rejection::Unsupported)
        })?;
        let (header_of, line) = match line {
            JournalLine::Header(header) => {
                let header = import_header(header, context)?;
                (Some(header.run.clone()), JournalLine::Header(header))
            }
            line => (None, sanitize_value(line)?),
        };
        Ok(Self { header_of, text: serde_json::to_string(&line)? })
    }
}

/// The specification is kept intact, because a changed command would be a different one. It is escaped when
/// it is shown.
fn import_header(mut header: JournalHeader, context: &str) -> Result<JournalHeader, Rejection> {
    let spec = header.spec.take();
    let header = sanitize_value(header)?;
    if let Some(reason) = record::version_error(&header) {
        return Err(Rejection::Unsupported(reason));
    }
    if !is_run_id(&header.run) {
        return Err(Rejection::Damaged(format!("{:?} is not a valid run ID", header.run.as_str())));
    }
    Ok(JournalHeader { spec, context: context.to_owned(), origin: Origin::Imported, ..header })
}

/// Passes each line of a copy to `accept`. Fails if any line is invalid.
pub(super) fn import_lines(
    bytes: &[u8],
    context: &str,
    allowance: &mut Allowance,
    mut accept: impl FnMut(ImportedLine) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    let limit = allowance.line_limit();
    // The first pass keeps nothing, so an oversized copy is rejected before anything is built from it.
    for_each_line(bytes, limit, |json| match Footprint::of(json, limit) {
        Ok(footprint) => allowance.spend(footprint.kept),
        Err(rejection) => allowance.spend(json.len() * BYTE_COST).and(Err(rejection)),
    })?;

    let mut number = 0;
    for_each_line(bytes, limit, |json| {
        number += 1;
        let line = ImportedLine::parse(json, context).map_err(|rejection| match rejection {
            Rejection::Damaged(reason) => Rejection::Damaged(format!("line {number}: {reason}")),
            Rejection::Unsupported(reason) => Rejection::Unsupported(format!("line {number}: {reason}")),
            Rejection::TooLarge(_) => rejection,
        })?;
        // Omitted fields have been filled in.
        let complete = Footprint::of(line.text.as_bytes(), limit)?.kept;
        allowance.spend(complete.saturating_sub(Footprint::of(json, limit)?.kept))?;
        accept(line)
    })
}

/// Decompresses one line at a time. A line is cut off once its text alone exceeds the memory `limit`.
fn for_each_line(
    bytes: &[u8],
    limit: usize,
    mut visit: impl FnMut(&[u8]) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    let max_bytes = u64::try_from(limit / BYTE_COST + 1).unwrap_or(u64::MAX);
    let mut reader = BufReader::new(MultiGzDecoder::new(bytes));
    let mut line = Vec::new();
    while reader.by_ref().take(max_bytes).read_until(b'\n', &mut line)? > 0 {
        visit(&line)?;
        line.clear();
    }
    Ok(())
}
