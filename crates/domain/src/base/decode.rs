//! Decodes user-written text files in UTF-8, or in UTF-16 as saved on Windows.

/// Decodes `bytes` as text, dropping a byte order mark and converting CR-only line endings.
///
/// Returns an error message if the input is gzip-compressed or in another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0x1f, 0x8b, ..] => Err("the file is compressed; run gunzip first".to_owned()),
        [0xef, 0xbb, 0xbf, rest @ ..] => decode_utf8(rest),
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // Text never contains NUL, so a zero byte must be half of a UTF-16 code unit.
        [first, 0, ..] if *first != 0 => decode_utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => decode_utf16(bytes, u16::from_be_bytes),
        _ => decode_utf8(bytes),
    }?;
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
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

fn decode_utf8(bytes: &[u8]) -> Result<String, String> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        format!("invalid UTF-8 at line {line}; save the file as UTF-8")
    })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let units = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect::<Vec<u16>>();
    String::from_utf16(&units).map_err(|_| "not valid UTF-8 or UTF-16; save the file as UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_utf8_and_utf16_with_or_without_bom() {
        let text = "theme = \"dark\" # Übung\r\n";
        let units = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let with_bom = |bom: &[u8], bytes: Vec<u8>| [bom, &bytes].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            with_bom(&[0xef, 0xbb, 0xbf], text.into()),
            units(u16::to_le_bytes),
            units(u16::to_be_bytes),
            with_bom(&[0xff, 0xfe], units(u16::to_le_bytes)),
            with_bom(&[0xfe, 0xff], units(u16::to_be_bytes)),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }

        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"a = 1\rb = 2\r").as_deref(), Ok("a = 1\nb = 2\n"));
    }

    #[test]
    fn reports_line_of_invalid_utf8() {
        let error = decode(b"a = 1\nb = 2 # \xdcbung\n").expect_err("a code page");
        assert!(error.contains("line 2"), "{error}");
    }
}
