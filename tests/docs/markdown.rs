//! Extracts code blocks, links and heading anchors from Markdown.

use std::ops::Range;

/// A fenced code block.
pub struct Block<'a> {
    pub language: &'a str,
    /// The indentation of the fence.
    pub indent: &'a str,
    /// The zero-based numbers of the lines between the fences.
    pub lines: Range<usize>,
}

pub fn blocks(text: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((start, line)) = lines.find(|(_, line)| line.trim_start().starts_with("```")) {
        let (indent, opening) = line.split_at(line.len() - line.trim_start().len());
        let language = opening.trim_start_matches('`');
        let fence = &opening[..opening.len() - language.len()];
        let (end, _) = lines.find(|(_, line)| line.trim() == fence).expect("a closing fence");
        blocks.push(Block { language: language.trim(), indent, lines: start + 1..end });
    }
    blocks
}

/// Returns the lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let blocks = blocks(text);
    let is_code = move |number: usize| blocks.iter().any(|block| block.lines.contains(&number));
    text.lines().enumerate().filter(move |(number, _)| !is_code(*number)).map(|(_, line)| line)
}

/// Returns the targets of inline links and images, of link definitions, and of `src` and `href` attributes.
pub fn links(text: &str) -> Vec<String> {
    let mut targets = Vec::new();
    for line in prose(text) {
        let line: String = line.split('`').step_by(2).collect();
        for opening in ["](", "src=\"", "href=\""] {
            let rests = line.split(opening).skip(1);
            targets.extend(rests.filter_map(|rest| rest.split([')', '"', ' ']).next()).map(str::to_owned));
        }
        let definition = line.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
        targets.extend(definition.map(|(_, target)| target.trim().to_owned()));
    }
    targets
}

/// Returns the anchor that GitHub gives to a heading.
pub fn slug(heading: &str) -> String {
    let is_kept = |ch: &char| ch.is_alphanumeric() || "-_ ".contains(*ch);
    heading.trim().to_lowercase().chars().filter(is_kept).collect::<String>().replace(' ', "-")
}

/// Returns the anchors of all headings. Repeated ones are numbered.
pub fn anchors(text: &str) -> Vec<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let slugs: Vec<String> = headings.map(|line| slug(line.trim_start_matches('#'))).collect();
    let number =
        |(index, slug): (usize, &String)| match slugs[..index].iter().filter(|it| *it == slug).count() {
            0 => slug.clone(),
            repeats => format!("{slug}-{repeats}"),
        };
    slugs.iter().enumerate().map(number).collect()
}

#[test]
fn code_contains_no_links_or_headings() {
    let text =
        "# A `b`: c?\n[`x`](a.md#b) `[y](no)` ![z](z.svg)\n````md\n```\n# [c](no)\n````\n## A b c\n[d]: d.md";
    assert_eq!(links(text), ["a.md#b", "z.svg", "d.md"]);
    assert_eq!(anchors(text), ["a-b-c", "a-b-c-1"]);
}
