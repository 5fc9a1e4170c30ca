//! Pages of a list.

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

/// Each object becomes its row before the next one is read, so that the memory of one serves them all.
struct PageRows<W: Wire>(Vec<W::Row>);

impl<'de, W: Wire> Deserialize<'de> for PageRows<W> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, W: Wire> Visitor<'de> for PageRows<W> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut objects: A) -> Result<Self, A::Error> {
        while let Some(object) = objects.next_element::<W>()? {
            let Some(mut row) = object.row() else { continue };
            if let Some(last) = self.0.last() {
                W::share(&mut row, last);
            }
            self.0.push(row);
        }
        Ok(self)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PageMeta {
    pub resource_version: String,
    pub r#continue: String,
}

impl PageMeta {
    /// What stands before the objects of a page, so that the next one is on its way while they are read.
    pub fn of(page: &[u8]) -> Option<Self> {
        let front = &page[..page.len().min(4096)];
        let find = |word: &[u8]| front.windows(word.len()).position(|part| part == word);
        let at = find(br#""metadata":"#).filter(|at| find(br#""items""#).is_none_or(|items| *at < items))?;
        Self::deserialize(&mut serde_json::Deserializer::from_slice(&page[at + 11..])).ok()
    }
}

pub type PageRead<R> = (Vec<R>, PageMeta);

pub(super) fn read<W: Wire>(page: &[u8]) -> serde_json::Result<PageRead<W::Row>> {
    // as text it is checked once, and not string by string
    let text = std::str::from_utf8(page).map_or_else(|_| String::from_utf8_lossy(page), Cow::Borrowed);
    let page: ListPage<W> = serde_json::from_str(&text)?;
    Ok((page.items.map(|rows| rows.0).unwrap_or_default(), page.metadata))
}
