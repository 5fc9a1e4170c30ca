//! Parses the pages of a list response.

use super::Wire;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::fmt;

#[derive(Deserialize)]
#[serde(bound = "")]
struct ListPage<W: Wire> {
    #[serde(default)]
    metadata: PageMeta,
    #[serde(default = "Option::default")]
    items: Option<PageRows<W>>,
}

/// The rows of a page. Each object is converted before the next is parsed, so only one is in memory at a
/// time.
struct PageRows<W: Wire>(Vec<W::Row>);

impl<'de, W: Wire> Deserialize<'de> for PageRows<W> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, W: Wire> Visitor<'de> for PageRows<W> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut objects: A) -> Result<Self, A::Error> {
        while let Some(object) = objects.next_element::<W>()? {
            let Some(mut row) = object.into_row() else { continue };
            if let Some(last) = self.0.last() {
                W::share(&mut row, last);
            }
            self.0.push(row);
        }
        Ok(self)
    }
}

/// The list metadata of a page.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PageMeta {
    pub resource_version: String,
    pub r#continue: String,
}

impl PageMeta {
    /// Parses the metadata that precedes a page's items, so that the next page can be requested while this
    /// one is parsed. Returns `None` if the metadata does not come first.
    pub fn peek(page: &[u8]) -> Option<Self> {
        let head = &page[..page.len().min(4096)];
        let find = |needle: &[u8]| head.windows(needle.len()).position(|window| window == needle);
        let offset = find(br#""metadata":"#)
            .filter(|offset| find(br#""items""#).is_none_or(|items| *offset < items))?;
        Self::deserialize(&mut serde_json::Deserializer::from_slice(&page[offset + 11..])).ok()
    }
}

/// The rows and list metadata of one page.
pub type ParsedPage<R> = (Vec<R>, PageMeta);

/// Parses one page of a list response. Invalid UTF-8 is replaced.
pub(crate) fn parse_page<W: Wire>(page: &[u8]) -> serde_json::Result<ParsedPage<W::Row>> {
    // Validate UTF-8 once for the whole page rather than for each string.
    let text = std::str::from_utf8(page).map_or_else(|_| String::from_utf8_lossy(page), Cow::Borrowed);
    let page: ListPage<W> = serde_json::from_str(&text)?;
    Ok((page.items.map(|rows| rows.0).unwrap_or_default(), page.metadata))
}
