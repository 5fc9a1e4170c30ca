//! Decodes user-written text files in UTF-8, or in UTF-16 as saved on Windows.

/// Decodes `bytes` as UTF-8, or as the encoding that a byte order mark names. The mark is dropped.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let line = text.chars().take_while(|ch| *ch != char::REPLACEMENT_CHARACTER).filter(|ch| *ch == '\n');
        let (encoding, line) = (encoding.name(), line.count() + 1);
        return Err(format!("invalid {encoding} at line {line}; save the file as uncompressed UTF-8 text"));
    }
    Ok(text.into_owned())
}

/// Describes a code fence, curly quote or invisible character that was pasted into a line of TOML or YAML.
/// Quoted text and comments are ignored.
pub fn diagnose_paste_artifact(line: &str) -> Option<String> {
    if line.trim_start().starts_with("```") {
        return Some("``` is a Markdown code fence; remove the ``` lines".to_owned());
    }

    let mut quote = None;
    for ch in line.chars() {
        if let Some(open) = quote {
            quote = Some(open).filter(|open| *open != ch);
            continue;
        }

        match ch {
            '#' => return None,
            '"' | '\'' => quote = Some(ch),
            '“' | '”' | '„' | '‟' | '«' | '»' | '‘' | '’' | '‚' => {
                return Some(format!("{ch} is a curly quote; use a straight quote (\")"));
            }
            '\u{a0}' | '\u{202f}' | '\u{2007}' => {
                return Some("non-breaking space outside quotes; use a regular space".to_owned());
            }
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                return Some("invisible character outside quotes; retype the line".to_owned());
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_utf8_and_what_a_byte_order_mark_names() {
        let text = "theme = \"dark\" # Übung\r\n";
        let units = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let with_bom = |bom: &[u8], bytes: Vec<u8>| [bom, &bytes].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            with_bom(&[0xef, 0xbb, 0xbf], text.into()),
            with_bom(&[0xff, 0xfe], units(u16::to_le_bytes)),
            with_bom(&[0xfe, 0xff], units(u16::to_be_bytes)),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }

        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn reports_line_of_invalid_utf8() {
        let error = decode(b"a = 1\nb = 2 # \xdcbung\n").expect_err("a code page");
        assert!(error.contains("line 2"), "{error}");
    }
}
