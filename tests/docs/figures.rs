//! Compares the figures of the README with the pages that they link to.
//!
//! The text of each link under "Figures" selects a line of its page. That line must have the row's numbers,
//! with the same units and in the same order.

use crate::{assert_no_problems, read};
use std::path::Path;

/// Returns the words that start with a digit, such as `17.2s`, `95%` and `150,000`.
fn numbers(text: &str) -> Vec<&str> {
    text.split(|ch: char| !ch.is_alphanumeric() && !".,%".contains(ch))
        .map(|word| word.trim_end_matches(['.', ',']))
        .filter(|word| word.starts_with(|ch: char| ch.is_ascii_digit()))
        .collect()
}

/// Splits a row that starts with a link into the link's text, its page and the rest of the row.
fn parse_row(row: &str) -> Option<(&str, &str, &str)> {
    let (label, rest) = row.strip_prefix("| [")?.split_once("](")?;
    let (link, result) = rest.split_once(')')?;
    Some((label, link.split('#').next()?, result))
}

fn compare(row: &str, read_page: impl Fn(&Path) -> String) -> Result<(), String> {
    let (label, path, result) = parse_row(row).ok_or("the row must start with a link")?;
    let claimed = numbers(result);
    if claimed.is_empty() {
        return Err("write the result in digits, as its page does".to_owned());
    }

    let page = read_page(Path::new(path));
    let source = page.lines().find(|line| line.to_lowercase().contains(&label.to_lowercase()));
    let source = source.ok_or_else(|| format!("no line of {path} contains the link's text"))?;

    let mut measured = numbers(source).into_iter();
    match claimed.into_iter().find(|number| !measured.any(|other| other == *number)) {
        Some(number) => Err(format!("{number} disagrees with {path}, which has\n  {source}")),
        None => Ok(()),
    }
}

#[test]
fn readme_figures_match_their_pages() {
    let readme = read(Path::new("README.md"));
    let section = readme.split("\n## ").find(|text| text.starts_with("Figures\n")).expect("the section");
    let rows: Vec<&str> = section.lines().filter(|line| line.starts_with('|')).skip(2).collect();
    assert!(!rows.is_empty(), "no figures were found");

    let problems = rows.iter().filter_map(|row| Some(format!("{row}\n  {}", compare(row, read).err()?)));
    assert_no_problems(&problems.collect::<Vec<_>>());
}

#[test]
fn wrong_figures_are_detected() {
    let page = |_: &Path| "| Draining 30 pods | 17.2s | 21.4s |\n| Previewing | 6.3s | 4.1s |".to_owned();
    let check = |label: &str, result: &str| compare(&format!("| [{label}](page.md#a) | {result} |"), page);

    assert_eq!(check("Draining 30 pods", "17.2s, against 21.4s."), Ok(()));
    assert!(check("Draining 80 pods", "17.2s").is_err());
    for wrong in ["7.2s", "17.2ms", "6.3s", "21.4s, against 17.2s", "30% less", "Twice the time"] {
        assert!(check("Draining 30 pods", wrong).is_err(), "{wrong}");
    }
}
