//! Quotes and splits POSIX shell commands so that every argument reaches the program unchanged.

use std::fmt::Display;

/// Wraps an argument in single quotes unless it contains only characters that are safe in a shell.
pub fn word(text: impl Display) -> String {
    let text = text.to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@%+:,./-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Quotes each argument and joins them with spaces.
pub fn line<T: Display>(words: impl IntoIterator<Item = T>) -> String {
    words.into_iter().map(word).collect::<Vec<_>>().join(" ")
}

/// Joins the arguments for use after `ssh HOST`, where the remote shell parses them a second time.
pub fn remote<T: Display>(words: impl IntoIterator<Item = T>) -> String {
    let line = line(words);
    if line.contains('\'') { word(line) } else { line }
}

/// Splits a command into arguments at unquoted whitespace, without any expansion.
///
/// Single quotes preserve everything. Elsewhere, a backslash escapes the next character. Returns an error for an
/// unclosed quote or a trailing backslash.
pub fn split(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None::<char>;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None | Some('"'), '\\') => {
                let next = letters.next().ok_or("a \\ ends the command")?;
                word.get_or_insert_default().push(next);
            }
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    if let Some(open) = quote {
        return Err(format!("a {open} is not closed"));
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_words_stay_readable() {
        assert_eq!(line(["kubectl", "-n", "shop", "get", "pdb/web"]), "kubectl -n shop get pdb/web");
    }

    #[test]
    fn two_shells_on_the_way_need_two_quotes() {
        assert_eq!(remote(["apt-get", "-y", "upgrade"]), "apt-get -y upgrade");
        // Imitate `ssh`, which joins the arguments and lets the remote shell split them again.
        let command = format!("eval $(printf %s {})", remote(["printf", "%s", "it's $HOME"]));
        let output = std::process::Command::new("sh").args(["-c", &command]).output().expect("sh");
        assert_eq!(output.stdout, b"it's $HOME");
    }

    #[test]
    fn a_shell_gives_the_same_words_back() {
        let words = [
            "",
            "a b",
            "$(reboot)",
            "`id`",
            "it's",
            "a;b|c&d",
            "*",
            "~",
            "\\",
            "\"",
            "a\nb",
            "x=1",
            "!",
            "ü",
        ];
        let command = format!(r"printf '%s\0' {}", line(words));
        let output = std::process::Command::new("sh").args(["-c", &command]).output().expect("sh");
        let text = String::from_utf8(output.stdout).expect("text");
        let back: Vec<&str> = text.strip_suffix('\0').expect("end").split('\0').collect();
        assert_eq!(back, words);
    }

    #[test]
    fn words_are_split_as_a_shell_splits_them_and_nothing_is_replaced() {
        let words = split;
        let list = |list: &[&str]| Ok(list.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        assert_eq!(words("sudo -n  apt-get -y upgrade"), list(&["sudo", "-n", "apt-get", "-y", "upgrade"]));
        assert_eq!(
            words(r#"sh -c 'a "b" $c' "d\"e" f\ g"#),
            list(&["sh", "-c", "a \"b\" $c", "d\"e", "f g"])
        );
        assert_eq!(words("a '' b"), list(&["a", "", "b"]));
        assert_eq!(words("  "), list(&[]));
        assert!(words("a 'b").is_err() && words("a \\").is_err());
    }
}
