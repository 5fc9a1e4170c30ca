//! Quotes and splits POSIX shell commands so that every argument reaches the program unchanged.

mod miswritten;
pub mod placeholder;

pub use miswritten::{Mistake, find_mistake};

use std::fmt::Display;

/// Wraps an argument in single quotes unless it contains only characters that are safe in a shell.
pub fn quote(text: impl Display) -> String {
    let text = text.to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@%+:,./-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Quotes each argument and joins them with spaces.
pub fn join<T: Display>(args: impl IntoIterator<Item = T>) -> String {
    args.into_iter().map(quote).collect::<Vec<_>>().join(" ")
}

/// Joins the arguments for use after `ssh HOST`, where the remote shell parses them a second time.
pub fn join_for_ssh<T: Display>(args: impl IntoIterator<Item = T>) -> String {
    let line = join(args);
    if line.contains('\'') { quote(line) } else { line }
}

/// Splits a command into arguments as a POSIX shell does, without any expansion. CRLF counts as LF.
pub fn split(text: &str) -> Result<Vec<String>, String> {
    shell_words::split(&text.replace("\r\n", "\n")).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_arguments_are_not_quoted() {
        assert_eq!(join(["kubectl", "-n", "shop", "get", "pdb/web"]), "kubectl -n shop get pdb/web");
    }

    #[test]
    fn ssh_arguments_survive_two_shells() {
        assert_eq!(join_for_ssh(["apt-get", "-y", "upgrade"]), "apt-get -y upgrade");
        // Imitate `ssh`, which joins the arguments and lets the remote shell split them again.
        let command = format!("eval $(printf %s {})", join_for_ssh(["printf", "%s", "it's $HOME"]));
        let output = std::process::Command::new("sh").args(["-c", &command]).output().expect("sh");
        assert_eq!(output.stdout, b"it's $HOME");
    }

    #[test]
    fn quoted_arguments_round_trip_through_shell() {
        let args = [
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

        let command = format!(r"printf '%s\0' {}", join(args));
        let output = std::process::Command::new("sh").args(["-c", &command]).output().expect("sh");
        let text = String::from_utf8(output.stdout).expect("text");
        let parsed: Vec<&str> = text.strip_suffix('\0').expect("end").split('\0').collect();
        assert_eq!(parsed, args);
    }

    #[test]
    fn splits_like_shell_without_expansion() {
        let split_args = split;
        let list = |list: &[&str]| Ok(list.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>());
        assert_eq!(
            split_args("sudo -n  apt-get -y upgrade"),
            list(&["sudo", "-n", "apt-get", "-y", "upgrade"])
        );
        assert_eq!(
            split_args(r#"sh -c 'a "b" $c' "d\"e" f\ g"#),
            list(&["sh", "-c", "a \"b\" $c", "d\"e", "f g"])
        );
        assert_eq!(split_args("a '' b"), list(&["a", "", "b"]));
        assert_eq!(split_args("  "), list(&[]));
        assert_eq!(split_args("sh \\\r\n -c 'a &&\r\n b'\r\n"), list(&["sh", "-c", "a &&\n b"]));
        assert!(split_args("a 'b").is_err());
    }

    #[test]
    fn backslashes_and_comments_are_treated_as_in_a_shell() {
        for line in
            [r#"-i "s/^\(max_pods\)=.*/\1=200/" f"#, r#""\$ \\ \" \n" \n '\n'"#, "a#b '#c' # d", "a\u{a0}b"]
        {
            let command = format!(r"printf '%s\0' {line}");
            let output = std::process::Command::new("sh").args(["-c", &command]).output().expect("sh");
            let text = String::from_utf8(output.stdout).expect("text");
            assert_eq!(split(line).unwrap(), text.split_terminator('\0').collect::<Vec<_>>(), "{line}");
        }
    }
}
