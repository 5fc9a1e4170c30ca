//! Writes a document as Markdown, with its text escaped.

use super::escape;
use pitstop_domain::base::document::{Block, Document, Inline};
use pitstop_domain::base::text::join;

pub fn to_markdown(document: &Document) -> String {
    document.blocks.iter().map(write_block).collect()
}

fn write_block(block: &Block) -> String {
    match block {
        Block::Title(text) => format!("# {}\n\n", escape::text(text)),
        Block::Heading(text) => format!("\n## {}\n\n", escape::text(text)),
        Block::Item(parts) => format!("- {}\n", join(parts.iter().map(write_inline), " ")),
        Block::Table { columns, rows } => {
            let mut table = format!("| {} |\n|{}\n", columns.join(" | "), " --- |".repeat(columns.len()));
            for row in rows {
                table += &format!("| {} |\n", join(row.iter().map(|cell| escape::text(cell)), " | "));
            }
            table
        }
        Block::Diagram { source, caption } => {
            let caption = caption.as_ref().map(|text| format!("\n{text}\n")).unwrap_or_default();
            format!("\n```mermaid\n{source}\n```\n{caption}")
        }
    }
}

fn write_inline(part: &Inline) -> String {
    match part {
        Inline::Text(text) => escape::text(text),
        Inline::Code(text) => escape::code(text),
    }
}
