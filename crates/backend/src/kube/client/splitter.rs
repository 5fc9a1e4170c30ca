//! Splits a list response into pages while it downloads, so that a long list is never in memory as a whole.

/// Finds the boundaries between the items of a JSON list.
#[derive(Default)]
pub(super) struct ListSplitter {
    /// The number of bytes that have been scanned.
    position: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// The offset of the first item, while the scan is inside the `items` array.
    items_start: Option<usize>,
}

impl ListSplitter {
    /// Moves at least `min_bytes` of complete items from `buffer`, the start of a list, into a list of their
    /// own.
    ///
    /// Returns `None` if there are not enough yet. When the response ends, `buffer` is a valid list with the
    /// metadata and the remaining items.
    pub(super) fn next_page(&mut self, buffer: &mut Vec<u8>, min_bytes: usize) -> Option<Vec<u8>> {
        while let Some(&byte) = buffer.get(self.position) {
            self.position += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => {
                    if self.depth == 1 {
                        let key = buffer[..self.position - 1].trim_ascii_end().strip_suffix(b":");
                        let is_items = key.is_some_and(|key| key.trim_ascii_end().ends_with(b"\"items\""));
                        self.items_start = is_items.then_some(self.position);
                    }
                    self.depth += 1;
                }
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b',' if self.depth == 2 => {
                    if let Some(start) = self.items_start.filter(|start| self.position - start > min_bytes) {
                        let page = [b"{\"items\":[", &buffer[start..self.position - 1], b"]}"].concat();
                        buffer.drain(start..self.position);
                        self.position = start;
                        return Some(page);
                    }
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn splits_between_items_for_any_chunk_size() {
        let items = json!([{"a": "},{\\"}, {"items": [1, 2], "b": "\"],"}, {}, {"c": [{"d": 1}, 2]}]);
        let metadata = json!({"resourceVersion": "7", "continue": ""});
        let texts = [
            format!(r#"{{"metadata":{metadata},"other":[1,2],"items":{items}}}"#),
            format!(r#"{{ "items" : {items:#}, "metadata": {metadata:#} }}"#),
        ];

        for (text, size) in texts.iter().flat_map(|text| (1..text.len()).map(move |size| (text, size))) {
            let mut splitter = ListSplitter::default();
            let mut buffer = Vec::new();
            let mut pages = Vec::new();
            for chunk in text.as_bytes().chunks(size) {
                buffer.extend_from_slice(chunk);
                pages.extend(std::iter::from_fn(|| splitter.next_page(&mut buffer, 1)));
            }
            pages.push(buffer);
            let pages: Vec<Value> = pages.iter().map(|page| serde_json::from_slice(page).unwrap()).collect();
            assert_eq!(pages.iter().map(|page| page["items"][0].clone()).collect::<Value>(), items);
            assert_eq!(pages[3]["metadata"], metadata);
        }
    }
}
