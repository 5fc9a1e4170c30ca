//! Finds the string literals of production code.

use super::lexer::{skip_comment_or_literal, strip_comments_and_literals};
use super::{PRODUCT_DIRS, collect_sources};
use std::path::{Path, PathBuf};

/// A string literal outside test code.
pub struct Literal {
    pub line: usize,
    /// Its source text with the quotes, joined into one line.
    pub text: String,
    /// Whether it is the template of a `cmd!`.
    pub is_template: bool,
}

/// Returns the relative path and the content of every production source file.
pub fn production_files() -> Vec<(PathBuf, String)> {
    let files = production_files_in(Path::new(env!("CARGO_MANIFEST_DIR")));
    assert!(files.len() > 400, "only {} production files were scanned", files.len());
    files
}

fn production_files_in(root: &Path) -> Vec<(PathBuf, String)> {
    let mut paths = Vec::new();
    for dir in PRODUCT_DIRS.map(|dir| root.join(dir)).iter().filter(|dir| dir.is_dir()) {
        collect_sources(dir, &mut paths);
    }
    paths.sort();
    let relative = paths.iter().map(|path| path.strip_prefix(root).unwrap());
    let read = |file: &Path| (file.to_owned(), std::fs::read_to_string(root.join(file)).unwrap());
    relative.filter(|file| !is_test_file(file)).map(read).collect()
}

fn is_test_file(file: &Path) -> bool {
    let is_test = |name: &str| ["tests", "testing", "samples"].contains(&name) || name.ends_with("_tests");
    file.with_extension("").iter().any(|name| is_test(&name.to_string_lossy()))
}

/// Returns the string literals of a file, except those in `#[cfg(test)]` items.
pub fn literals(source: &str) -> Vec<Literal> {
    let chars: Vec<char> = source.chars().collect();
    let code: Vec<char> = strip_comments_and_literals(source).chars().collect();
    let attribute: Vec<char> = "#[cfg(test)]".chars().collect();
    let mut found = Vec::new();
    let (mut at, mut line) = (0, 1);
    while at < chars.len() {
        let is_test = code[at..].starts_with(&attribute);
        let end = if is_test { item_end(&code, at) } else { skip_comment_or_literal(&chars, at).max(at + 1) };
        if end > at + 1 && matches!(chars[at], '"' | 'r') {
            let text: String = chars[at..end].iter().collect();
            let before: String = code[..at].iter().rev().filter(|ch| !ch.is_whitespace()).take(5).collect();
            found.push(Literal {
                line,
                text: text.lines().map(|line| line.trim_start().trim_end_matches('\\')).collect(),
                is_template: before.chars().rev().eq("cmd!(".chars()),
            });
        }
        line += chars[at..end].iter().filter(|ch| **ch == '\n').count();
        at = end;
    }
    found
}

/// Returns the end of the item that starts at `start` in blanked code.
fn item_end(code: &[char], start: usize) -> usize {
    let mut depth = 0;
    for (at, ch) in code.iter().enumerate().skip(start) {
        match ch {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
        if depth < 0 || depth == 0 && matches!(ch, ';' | '}') {
            return at + 1;
        }
    }
    code.len()
}

#[test]
fn checkout_path_may_contain_test() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("tests/latest");
    for file in ["src/latest.rs", "crates/domain/src/a/tests.rs", "crates/rows/src/a_tests.rs"] {
        std::fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        std::fs::write(root.join(file), "").unwrap();
    }
    assert_eq!(production_files_in(&root), [(PathBuf::from("src/latest.rs"), String::new())]);
}

#[test]
fn scanning_continues_after_a_test_item() {
    let source = r#"#[cfg(test)]
        mod testing;
        use a::{b};
        const A: &str = "first";
        #[cfg(test)]
        fn sample(_: [u8; 2]) { f("hidden }"); }
        const B: &str = "second"; // "comment"
    "#;
    let found: Vec<_> = literals(source).into_iter().map(|one| (one.line, one.text)).collect();
    assert_eq!(found, [(4, "\"first\"".to_owned()), (7, "\"second\"".to_owned())]);
}
