//! A minimal Rust lexer for the architecture tests.

/// Replaces comments, string literals and character literals with spaces, preserving line numbers.
pub fn code_of(source: &str) -> String {
    let chars: Vec<char> = source.chars().collect();
    let mut out = String::with_capacity(source.len());
    let mut at = 0;
    while at < chars.len() {
        let end = skip(&chars, at);
        if end == at {
            out.push(chars[at]);
            at += 1;
        } else {
            out.extend(chars[at..end].iter().map(|ch| if *ch == '\n' { '\n' } else { ' ' }));
            at = end;
        }
    }
    out
}

/// Returns the end of the comment or literal that starts at `pos`, or `pos` itself if none starts there.
pub fn skip(chars: &[char], at: usize) -> usize {
    let next = |ahead: usize| chars.get(at + ahead).copied().unwrap_or('\0');
    let until = |from: usize, stop: &dyn Fn(usize) -> bool| (from..chars.len()).find(|&i| stop(i));
    let end = chars.len();
    let before_is_name = at > 0 && (chars[at - 1].is_alphanumeric() || chars[at - 1] == '_');
    match (chars[at], next(1)) {
        ('/', '/') => until(at, &|i| chars[i] == '\n').unwrap_or(end),
        ('/', '*') => {
            let (mut depth, mut i) = (1, at + 2);
            while i < end && depth > 0 {
                match (chars[i], chars.get(i + 1)) {
                    ('*', Some('/')) => (depth, i) = (depth - 1, i + 2),
                    ('/', Some('*')) => (depth, i) = (depth + 1, i + 2),
                    _ => i += 1,
                }
            }
            i
        }
        ('r', '"' | '#') if !before_is_name || chars[at - 1] == 'b' => {
            let hashes = chars[at + 1..].iter().take_while(|ch| **ch == '#').count();
            if next(1 + hashes) != '"' {
                return at;
            }
            let closes = |i: usize| {
                chars[i] == '"' && chars[i + 1..].iter().take(hashes).filter(|c| **c == '#').count() == hashes
            };
            until(at + hashes + 2, &closes).map_or(end, |i| i + 1 + hashes)
        }
        ('"', _) => {
            let mut i = at + 1;
            while i < end && chars[i] != '"' {
                i += if chars[i] == '\\' { 2 } else { 1 };
            }
            (i + 1).min(end)
        }
        ('\'', '\\') => until(at + 3, &|i| chars[i] == '\'').map_or(end, |i| i + 1),
        ('\'', _) if next(2) == '\'' => at + 3,
        _ => at,
    }
}

pub fn is_name(ch: char) -> bool {
    ch.is_alphanumeric() || ch == '_'
}

/// Splits stripped code into identifiers and single punctuation characters, each with its 1-based line number. `::` is
/// one token.
pub fn tokens(code: &str) -> Vec<(usize, String)> {
    let mut tokens = Vec::new();
    for (number, line) in code.lines().enumerate() {
        let mut rest = line;
        while let Some(first) = rest.chars().next() {
            let length = if is_name(first) {
                rest.find(|ch| !is_name(ch)).unwrap_or(rest.len())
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
