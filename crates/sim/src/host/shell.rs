//! Parses the subset of POSIX shell syntax that maintenance commands use: words, quotes, `;`, `&&`, `||`, `|`
//! and redirections to `/dev/null`.

use std::mem::replace;

/// The operator that connects a command to the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Connector {
    #[default]
    Always,
    And,
    Or,
    /// The command reads the previous command's output.
    Pipe,
}

/// A simple command with its arguments and redirections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SimpleCommand {
    pub connector: Connector,
    /// The program and its arguments, without leading variable assignments.
    pub argv: Vec<String>,
    /// Whether standard output is redirected to `/dev/null`.
    pub discard_stdout: bool,
    /// Whether standard error is redirected to `/dev/null`.
    pub discard_stderr: bool,
    /// Whether standard error is redirected to standard output.
    pub merge_stderr: bool,
}

/// A command line that is malformed or uses unsupported syntax.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError(pub String);

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Operator(&'static str),
}

const OPERATORS: &[&str] = &["2>&1", "2>", "1>", "&&", "||", ">", "<", ";", "|", "\n"];

/// Parses a command line into its simple commands.
pub fn parse(line: &str) -> Result<Vec<SimpleCommand>, SyntaxError> {
    let new = |connector| SimpleCommand { connector, ..SimpleCommand::default() };
    let mut commands = Vec::new();
    let mut command = new(Connector::Always);
    let mut tokens = tokenize(line)?.into_iter();
    while let Some(token) = tokens.next() {
        match token {
            Token::Word(word) if command.argv.is_empty() && is_assignment(&word) => {}
            Token::Word(word) => command.argv.push(word),
            Token::Operator("2>&1") => command.merge_stderr = true,
            Token::Operator(operator @ ("2>" | "1>" | ">" | "<")) => {
                if tokens.next() != Some(Token::Word("/dev/null".to_owned())) {
                    return Err(SyntaxError("only /dev/null can be redirected to here".to_owned()));
                }
                command.discard_stderr |= operator == "2>";
                command.discard_stdout |= matches!(operator, "1>" | ">");
            }
            Token::Operator("&&") => commands.push(replace(&mut command, new(Connector::And))),
            Token::Operator("||") => commands.push(replace(&mut command, new(Connector::Or))),
            Token::Operator("|") => commands.push(replace(&mut command, new(Connector::Pipe))),
            Token::Operator(_) => commands.push(replace(&mut command, new(Connector::Always))),
        }
    }

    commands.push(command);
    commands.retain(|command| !command.argv.is_empty());
    Ok(commands)
}

fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    })
}

fn tokenize(line: &str) -> Result<Vec<Token>, SyntaxError> {
    let mut tokens = Vec::new();
    let mut rest = line.trim();
    while !rest.is_empty() {
        if let Some(operator) = OPERATORS.iter().find(|operator| rest.starts_with(**operator)) {
            tokens.push(Token::Operator(operator));
            rest = &rest[operator.len()..];
        } else {
            let (word, remainder) = split_word(rest)?;
            tokens.push(Token::Word(word));
            rest = remainder;
        }
        rest = rest.trim_start_matches([' ', '\t']);
    }
    Ok(tokens)
}

/// Returns the first word of `text`, unquoted, and the remaining text.
fn split_word(text: &str) -> Result<(String, &str), SyntaxError> {
    let mut word = String::new();
    let mut quote = None;
    let mut chars = text.char_indices();
    while let Some((offset, c)) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => word.push(c),
            (_, '\\') => {
                let (_, escaped) = chars.next().ok_or_else(|| SyntaxError("unexpected end".to_owned()))?;
                if quote.is_some() && !matches!(escaped, '"' | '\\' | '$' | '`') {
                    word.push('\\');
                }
                word.push(escaped);
            }
            (None, '\'' | '"') => quote = Some(c),
            (None, ' ' | '\t' | '\n' | ';' | '|' | '&' | '>' | '<') => {
                return Ok((word, &text[offset.max(1)..]));
            }
            _ => word.push(c),
        }
    }

    match quote {
        Some(_) => Err(SyntaxError("Unterminated quoted string".to_owned())),
        None => Ok((word, "")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_argv(line: &str) -> Vec<Vec<String>> {
        parse(line).unwrap().into_iter().map(|command| command.argv).collect()
    }

    #[test]
    fn parses_quotes_and_escapes() {
        assert_eq!(parse_argv(r#"cat '/etc/a b' "c\"d" e\ f''g"#), [["cat", "/etc/a b", "c\"d", "e fg"]]);
        assert!(parse("echo 'open").is_err());
    }

    #[test]
    fn parses_lists_and_redirections() {
        let commands =
            parse("LC_ALL=C test -e /x 2>/dev/null && echo yes || echo no; uname -r 2>&1").unwrap();
        let connectors: Vec<_> = commands.iter().map(|command| command.connector).collect();
        assert_eq!(connectors, [Connector::Always, Connector::And, Connector::Or, Connector::Always]);
        assert_eq!(commands[0].argv, ["test", "-e", "/x"]);
        assert!(commands[0].discard_stderr && !commands[0].discard_stdout && commands[3].merge_stderr);
        assert!(parse("echo x > /etc/passwd").is_err());
    }

    #[test]
    fn ignores_empty_commands() {
        assert!(parse("  ").unwrap().is_empty());
        assert_eq!(parse_argv("true;"), [["true"]]);
    }
}
