//! A minimal Rust lexer for the architecture tests.

/// Replaces comments, string literals and character literals with spaces, preserving line numbers.
pub fn strip_comments_and_literals(source: &str) -> String {
    let chars: Vec<char> = source.chars().collect();
    let mut out = String::with_capacity(source.len());
    let mut pos = 0;
    while pos < chars.len() {
        let end = skip_comment_or_literal(&chars, pos);
        if end == pos {
            out.push(chars[pos]);
            pos += 1;
        } else {
            out.extend(chars[pos..end].iter().map(|ch| if *ch == '\n' { '\n' } else { ' ' }));
            pos = end;
        }
    }
    out
}

/// Returns the end of the comment or literal that starts at `pos`, or `pos` itself if none starts there.
pub fn skip_comment_or_literal(chars: &[char], pos: usize) -> usize {
    let peek = |ahead: usize| chars.get(pos + ahead).copied().unwrap_or('\0');
    let find_from = |from: usize, stop: &dyn Fn(usize) -> bool| (from..chars.len()).find(|&i| stop(i));
    let end = chars.len();
    let follows_ident = pos > 0 && (chars[pos - 1].is_alphanumeric() || chars[pos - 1] == '_');
    match (chars[pos], peek(1)) {
        ('/', '/') => find_from(pos, &|i| chars[i] == '\n').unwrap_or(end),
        ('/', '*') => {
            let (mut depth, mut i) = (1, pos + 2);
            while i < end && depth > 0 {
                match (chars[i], chars.get(i + 1)) {
                    ('*', Some('/')) => (depth, i) = (depth - 1, i + 2),
                    ('/', Some('*')) => (depth, i) = (depth + 1, i + 2),
                    _ => i += 1,
                }
            }
            i
        }
        ('r', '"' | '#') if !follows_ident || chars[pos - 1] == 'b' => {
            let hashes = chars[pos + 1..].iter().take_while(|ch| **ch == '#').count();
            if peek(1 + hashes) != '"' {
                return pos;
            }
            let closes = |i: usize| {
                chars[i] == '"' && chars[i + 1..].iter().take(hashes).filter(|c| **c == '#').count() == hashes
            };
            find_from(pos + hashes + 2, &closes).map_or(end, |i| i + 1 + hashes)
        }
        ('"', _) => {
            let mut i = pos + 1;
            while i < end && chars[i] != '"' {
                i += if chars[i] == '\\' { 2 } else { 1 };
            }
            (i + 1).min(end)
        }
        ('\'', '\\') => find_from(pos + 3, &|i| chars[i] == '\'').map_or(end, |i| i + 1),
        ('\'', _) if peek(2) == '\'' => pos + 3,
        _ => pos,
    }
}

pub fn is_ident_char(ch: char) -> bool {
    ch.is_alphanumeric() || ch == '_'
}

/// Splits stripped code into identifiers and single punctuation characters, each with its 1-based line number. `::` is
/// one token.
pub fn tokenize(code: &str) -> Vec<(usize, String)> {
    let mut tokens = Vec::new();
    for (number, line) in code.lines().enumerate() {
        let mut rest = line;
        while let Some(first) = rest.chars().next() {
            let length = if is_ident_char(first) {
                rest.find(|ch| !is_ident_char(ch)).unwrap_or(rest.len())
            } else if rest.starts_with("::") {
                2
            } else {
                first.len_utf8()
            };
            if !first.is_whitespace() {
                tokens.push((number + 1, rest[..length].to_owned()));
            }
            rest = &rest[length..];
        }
    }
    tokens
}
