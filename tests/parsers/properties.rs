//! Seeded random edits of valid input never cause a panic, unbounded memory or an approval.

use crate::invariants::{check_copy, check_matchers, check_status, store};
use crate::matchers::ACCEPTED;
use crate::{sample_copy, sample_status, to_text};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};
use std::cell::Cell;

/// A change at one place in a JSON document.
#[derive(Debug, Clone)]
enum Edit {
    Replace(Value),
    /// Adds a field to an object, or an element to an array.
    Insert(&'static str, Value),
    CopyFrom(Index),
    /// Rewrites an object as the array of its values, which serde also accepts for a struct.
    ToArray,
}

fn edits() -> impl Strategy<Value = Vec<(Index, Edit)>> {
    let numbers =
        [json!(0), json!(-1), json!(7), json!(u32::MAX), json!(i64::MIN), json!(u64::MAX), json!(1e300)];
    let others =
        [json!(null), json!(false), json!("a\u{1b}[2J\u{202e}\n"), json!("../r"), json!(["0"]), json!({})];
    let special = json!({"$serde_json::private::RawValue": 0});
    let value = select([&numbers[..], &others, &[special]].concat());
    let edit = prop_oneof![
        value.clone().prop_map(Edit::Replace),
        (select(&["approved", "imported", "spec", "child", "\u{1b}"][..]), value)
            .prop_map(|(key, value)| Edit::Insert(key, value)),
        any::<Index>().prop_map(Edit::CopyFrom),
        Just(Edit::ToArray),
    ];
    prop::collection::vec((any::<Index>(), edit), 1..3)
}

fn collect_pointers(value: &Value, pointer: &str, all: &mut Vec<String>) {
    let children: Vec<(String, &Value)> = match value {
        Value::Array(items) => items.iter().enumerate().map(|(at, item)| (at.to_string(), item)).collect(),
        Value::Object(fields) => fields.iter().map(|(key, field)| (key.replace('/', "~1"), field)).collect(),
        _ => Vec::new(),
    };
    for (key, child) in children {
        all.push(format!("{pointer}/{key}"));
        collect_pointers(child, &format!("{pointer}/{key}"), all);
    }
}

/// Edits `document` at random, and passes it to `is_accepted`. Both results must be common, or the test
/// proves little.
fn check_edits(document: &Value, is_accepted: impl Fn(Value) -> bool) {
    let mut pointers = Vec::new();
    collect_pointers(document, "", &mut pointers);

    let cases = 300;
    let accepted = Cell::new(0);
    let result = runner(cases).run(&edits(), |edits| {
        let mut edited = document.clone();
        for (place, edit) in edits {
            let Some(target) = edited.pointer_mut(place.get::<String>(&pointers)) else { continue };
            match (edit, &mut *target) {
                (Edit::Insert(key, value), Value::Object(fields)) => {
                    fields.insert(key.to_owned(), value);
                }
                (Edit::Insert(_, value), Value::Array(items)) => items.push(value),
                (Edit::Replace(value) | Edit::Insert(_, value), _) => *target = value,
                (Edit::CopyFrom(source), _) => {
                    *target = document.pointer(source.get::<String>(&pointers)).unwrap().clone();
                }
                (Edit::ToArray, Value::Object(fields)) => *target = fields.values().cloned().collect(),
                (Edit::ToArray, _) => {}
            }
        }

        accepted.set(accepted.get() + u32::from(is_accepted(edited)));
        Ok(())
    });
    result.unwrap();
    assert!((cases / 10..cases * 9 / 10).contains(&accepted.get()), "{accepted:?} accepted");
}

fn runner(cases: u32) -> TestRunner {
    TestRunner::new(Config {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    })
}

#[test]
fn edited_copies() {
    let mut lines = sample_copy();
    lines.retain(|line| !matches!(line["event"]["event"].as_str(), Some("gate_read" | "owes")));
    for header in lines.iter_mut().filter(|line| line["line"] == "header") {
        header["approved"] = json!(["0"]);
    }
    check_edits(&json!(lines), |lines| {
        check_copy(&store(to_text(lines.as_array().unwrap()).as_bytes())).is_ok()
    });
}

#[test]
fn edited_statuses() {
    check_edits(&sample_status(), |status| check_status(&store(status.to_string().as_bytes())).is_ok());
}

#[test]
fn damaged_bytes() {
    let copy = store(to_text(&sample_copy()).as_bytes());
    let status = store(sample_status().to_string().as_bytes());
    let result = runner(100).run(&(any::<Index>(), any::<Option<u8>>()), |(place, byte)| {
        let damage = |bytes: &[u8]| {
            let (before, after) = bytes.split_at(place.index(bytes.len()));
            byte.map_or(before.to_vec(), |byte| [before, &[after[0] ^ (byte | 1)], &after[1..]].concat())
        };
        // Only the gzip header has bytes that its checksum does not cover.
        prop_assert!(check_copy(&damage(&copy)).is_err() || place.index(copy.len()) < 16);
        prop_assert!(check_status(&damage(&status)).is_err() || place.index(status.len()) < 16);
        Ok(())
    });
    result.unwrap();
}

#[test]
fn edited_matchers() {
    let pieces = [
        "\"", "\\", "{", "}", "{node}", ",", "=", "~", "!", "(", ")", "|", "*", "“", "\u{200b}", "é", " ",
        "\n",
    ];
    let insertions = prop::collection::vec((any::<Index>(), select(pieces.to_vec())), 1..4);
    let result = runner(1000).run(&(select(ACCEPTED.to_vec()), insertions), |(text, insertions)| {
        let mut text = text.to_owned();
        for (place, piece) in insertions {
            text.insert_str(text.floor_char_boundary(place.index(text.len() + 1)), piece);
        }
        check_matchers(&text);
        Ok(())
    });
    result.unwrap();
}
