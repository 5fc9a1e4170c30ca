//! Tests for maintenance windows, including midnight and daylight saving time.

use super::*;

fn stamp(text: &str) -> Stamp {
    Stamp(text.parse::<Timestamp>().unwrap().as_millisecond())
}

fn windows(list: &[(&str, &str, &str, &str)]) -> Windows {
    let parse = |(days, from, to, zone): &(&str, &str, &str, &str)| {
        let days: Vec<String> = days.split_whitespace().map(str::to_owned).collect();
        Window::new(&days, from, to, zone).unwrap()
    };
    Windows(list.iter().map(parse).collect())
}

fn closing_time(windows: &Windows, now: &str) -> String {
    match windows.state_at(stamp(now)) {
        WindowState::Open(moment) => format!("{} = {}", moment.clock, format_stamp(moment.at)),
        other => format!("{other:?}"),
    }
}

fn format_stamp(at: Stamp) -> String {
    Timestamp::from_millisecond(at.0).unwrap().to_string()
}

#[test]
fn always_open_without_windows() {
    assert_eq!(Windows::default().state_at(Stamp(0)), WindowState::Always);
    let whole = windows(&[("", "00:00", "24:00", "UTC")]);
    assert_eq!(whole.state_at(stamp("2025-11-20T12:00:00Z")), WindowState::Always);
}

#[test]
fn overnight_window_belongs_to_opening_day() {
    let nights = windows(&[("mon-thu", "22:00", "05:00", "Europe/Berlin")]);
    // Thursday 23:30 and Friday 04:59 in Berlin, in winter.
    assert_eq!(closing_time(&nights, "2025-11-20T22:30:00Z"), "05:00 Europe/Berlin = 2025-11-21T04:00:00Z");
    assert_eq!(closing_time(&nights, "2025-11-21T03:59:59Z"), "05:00 Europe/Berlin = 2025-11-21T04:00:00Z");
    let closed = nights.state_at(stamp("2025-11-21T04:00:00Z"));
    assert_eq!(closed.describe(), "window closed at 05:00 Europe/Berlin");
    let WindowState::Closed { opens: Some(opens), .. } = closed else { panic!("{closed:?}") };
    assert_eq!(
        (opens.clock.as_str(), format_stamp(opens.at).as_str()),
        ("Mon 22:00 Europe/Berlin", "2025-11-24T21:00:00Z")
    );
    assert!(!nights.state_at(stamp("2025-11-21T22:30:00Z")).is_open(), "Friday night is none of its nights");
}

#[test]
fn merges_adjacent_windows() {
    let two = windows(&[
        ("", "20:00", "22:00", "UTC"),
        ("", "22:00", "02:00", "UTC"),
        ("", "21:00", "23:00", "UTC"),
    ]);
    assert_eq!(closing_time(&two, "2025-11-20T20:00:00Z"), "02:00 UTC = 2025-11-21T02:00:00Z");
    assert!(!two.state_at(stamp("2025-11-20T19:59:59Z")).is_open());
}

#[test]
fn handles_daylight_saving_transitions() {
    let nights = windows(&[("", "23:00", "02:30", "Europe/Berlin")]);
    // On 2025-10-26, 02:30 occurs twice, and the first occurrence (CEST) is used.
    assert_eq!(closing_time(&nights, "2025-10-25T22:00:00Z"), "02:30 Europe/Berlin = 2025-10-26T00:30:00Z");
    assert!(!nights.state_at(stamp("2025-10-26T01:00:00Z")).is_open());
    // On 2025-03-30, 02:30 does not exist and becomes 03:30 CEST.
    assert_eq!(closing_time(&nights, "2025-03-29T23:00:00Z"), "03:30 Europe/Berlin = 2025-03-30T01:30:00Z");
    // A seven-hour window lasts six hours in spring and eight in autumn.
    let long = windows(&[("", "22:00", "05:00", "Europe/Berlin")]);
    assert_eq!(closing_time(&long, "2025-03-29T22:00:00Z"), "05:00 Europe/Berlin = 2025-03-30T03:00:00Z");
    assert_eq!(closing_time(&long, "2025-10-25T22:00:00Z"), "05:00 Europe/Berlin = 2025-10-26T04:00:00Z");
}

#[test]
fn window_within_skipped_hour_does_not_open() {
    let hour = windows(&[("", "02:00", "03:00", "Europe/Berlin")]);
    assert!(!hour.state_at(stamp("2025-03-30T01:00:00Z")).is_open());
    assert!(hour.state_at(stamp("2025-03-31T00:30:00Z")).is_open());
}

#[test]
fn rejects_invalid_days_times_and_zones() {
    let error = |days: &str, from: &str, zone: &str| {
        Window::new(&[days.to_owned()], from, "05:00", zone).unwrap_err()
    };
    assert!(error("mo", "22:00", "UTC").contains("invalid day \"mo\""));
    assert!(error("mon", "25:00", "UTC").contains("invalid time \"25:00\""));
    assert!(error("mon", "22", "UTC").contains("invalid time \"22\""));
    assert!(error("mon", "22:00", "Mars/Olympus").contains("unknown time zone \"Mars/Olympus\""));
    assert_eq!(parse_weekdays("sat-mon").unwrap(), [Weekday::Saturday, Weekday::Sunday, Weekday::Monday]);
}
