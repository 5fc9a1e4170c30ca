//! Checks the links between pages, the pages that source files refer to, and the table of contents.

use crate::markdown::{anchors, links};
use crate::{assert_no_problems, files, read, root};
use std::path::Path;

/// Returns what is wrong with a relative link from `page`, if anything.
fn diagnose(page: &Path, link: &str) -> Option<&'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent()?.join(file) };
    if !root().join(&target).exists() {
        return Some("no such file");
    }
    (!anchor.is_empty() && !anchors(&read(&target)).iter().any(|it| it == anchor))
        .then_some("no such heading")
}

#[test]
fn relative_links_resolve() {
    assert_eq!(diagnose(Path::new("README.md"), "missing.md"), Some("no such file"));
    assert_eq!(diagnose(Path::new("README.md"), "#missing"), Some("no such heading"));
    let mut problems = Vec::new();
    for page in files("", &["md"]) {
        for link in links(&read(&page)).iter().filter(|link| !link.contains(':')) {
            problems.extend(diagnose(&page, link).map(|why| format!("{}: {link}: {why}", page.display())));
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn pages_named_in_source_files_exist() {
    let sources = ["src", "crates", "assets", "packaging", "benches"];
    let mut problems = Vec::new();
    let mut count = 0;
    for file in sources.iter().flat_map(|dir| files(dir, &["rs", "txt", "toml", "yaml"])) {
        let text = read(&file);
        let words = text.split(|ch: char| !ch.is_alphanumeric() && !"/-_.#".contains(ch));
        for link in words.filter(|word| word.starts_with("docs/") && word.contains(".md")) {
            count += 1;
            let why = diagnose(Path::new("README.md"), link.trim_end_matches('.'));
            problems.extend(why.map(|why| format!("{}: {link}: {why}", file.display())));
        }
    }

    assert!(count > 0, "no references were found");
    assert_no_problems(&problems);
}

#[test]
fn contents_list_every_page() {
    let links = links(&read(Path::new("docs/SUMMARY.md")));
    let is_linked = |page: &Path| {
        page.ends_with("SUMMARY.md") || links.iter().any(|link| Path::new("docs").join(link) == page)
    };
    let pages = files("docs", &["md"]);
    let missing = pages.iter().filter(|page| !is_linked(page));
    assert_no_problems(&missing.map(|page| format!("{} is not linked", page.display())).collect::<Vec<_>>());
}
