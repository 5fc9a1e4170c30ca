//! A report as blocks of plain text, which the console lays out and the engine writes as Markdown.

use serde::{Deserialize, Serialize};

/// A part of a list item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inline {
    Text(String),
    Code(String),
}

impl Inline {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Text(text) | Self::Code(text) => text,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Block {
    Title(String),
    Heading(String),
    /// A list item, whose parts are separated by spaces.
    Item(Vec<Inline>),
    Table {
        columns: Vec<String>,
        rows: Vec<Vec<String>>,
    },
    /// A Mermaid diagram. Its source is written as it is, so it must hold no outside text.
    Diagram {
        source: String,
        caption: Option<String>,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    pub blocks: Vec<Block>,
}

impl Document {
    pub fn item(&mut self, text: &str) {
        self.blocks.push(Block::Item(vec![Inline::Text(text.to_owned())]));
    }

    /// Adds an item of labels, each followed by a value in code style.
    pub fn labeled(&mut self, pairs: &[(&str, &str)]) {
        let mut parts = Vec::new();
        for &(label, value) in pairs {
            parts.push(Inline::Text(label.to_owned()));
            parts.push(Inline::Code(value.to_owned()));
        }
        self.blocks.push(Block::Item(parts));
    }

    /// Adds a section with a list, unless the list is empty.
    pub fn list(&mut self, title: &str, lines: impl IntoIterator<Item = String>) {
        let mut lines = lines.into_iter().peekable();
        if lines.peek().is_some() {
            self.blocks.push(Block::Heading(title.to_owned()));
        }
        for line in lines {
            self.item(&line);
        }
    }

    /// Adds a section with a table, unless the table is empty.
    pub fn table(&mut self, title: &str, columns: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
        let rows: Vec<Vec<String>> = rows.into_iter().collect();
        if rows.is_empty() {
            return;
        }

        let columns = columns.iter().map(ToString::to_string).collect();
        self.blocks.push(Block::Heading(title.to_owned()));
        self.blocks.push(Block::Table { columns, rows });
    }
}
