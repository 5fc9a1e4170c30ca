//! Feeds libFuzzer's inputs to the parser that `PITSTOP_FUZZ_TARGET` selects. Start it with `tests/fuzz/run`.

#![no_main]

#[path = "../../parsers/invariants.rs"]
mod invariants;

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(|| match std::env::var("PITSTOP_FUZZ_TARGET").as_deref() {
        Ok("journal") => |text| drop(invariants::check_copy(&invariants::store(text))),
        Ok("status") => |text| drop(invariants::check_status(&invariants::store(text))),
        Ok("gzip") => |bytes| drop((invariants::check_copy(bytes), invariants::check_status(bytes))),
        Ok("matchers") => |text| invariants::check_matchers(&String::from_utf8_lossy(text)),
        other => panic!("unknown target {other:?}"),
    });

libfuzzer_sys::fuzz_target!(|input: &[u8]| TARGET(input));
