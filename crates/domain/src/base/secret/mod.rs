//! Redacts passwords, tokens, keys and certificates from text that may leave this machine.
//!
//! A value is redacted if its context identifies it as a secret (`password=…`, `"token": "…"`, `Bearer …`,
//! `--token …`, credentials in a URL) or if it looks like one (PEM blocks, JSON web tokens, bootstrap tokens,
//! well-known service prefixes, long base64 strings). Plain hexadecimal strings are kept because UIDs, boot
//! IDs and image digests look the same.

mod output;

pub use output::OutputFilter;

use super::text::{sanitize, sanitize_up_to};

/// The placeholder that replaces a secret.
pub const REDACTED: &str = "[removed]";

const SECRET_NAMES: [&str; 22] = [
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "apikey",
    "api_key",
    "api-key",
    "access_key",
    "access-key",
    "accesskey",
    "private_key",
    "private-key",
    "privatekey",
    "credential",
    "authorization",
    "key-data",
    // kubeadm's key for decrypting the uploaded CA keys.
    "certificate-key",
    "certificate-data",
    "authority-data",
    "webhook",
];

/// The prefixes of well-known secret formats, each with its minimum length.
const SECRET_PREFIXES: [(&str, usize); 20] = [
    ("eyJ", 20),
    ("LS0tLS1CRUdJTi", 14),
    ("AKIA", 20),
    ("ASIA", 20),
    ("ghp_", 20),
    ("gho_", 20),
    ("ghu_", 20),
    ("ghs_", 20),
    ("github_pat_", 20),
    ("glpat-", 16),
    ("xoxb-", 12),
    ("xoxp-", 12),
    ("xoxa-", 12),
    ("xapp-", 12),
    ("sk-", 20),
    ("hvs.", 16),
    ("npm_", 20),
    ("ya29.", 16),
    ("AIza", 30),
    ("dop_v1_", 20),
];

/// Returns whether `name` contains a keyword such as `password` or `token`, ignoring case.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|keyword| name.contains(keyword))
}

/// How the preceding tokens affect the next one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanState {
    Plain,
    /// The previous token may name a secret. A following `=` or `:` introduces its value.
    AfterName,
    /// The next token is a secret value.
    ExpectValue,
}

/// Turns text from outside into one printable line without secrets.
///
/// The order matters: a color code between a name and its value would hide the secret from [`redact`], and
/// so would a cut in the middle of a URL.
pub fn clean(text: &str) -> String {
    sanitize(&redact(&sanitize_up_to(text, usize::MAX)))
}

/// Like [`clean`], but keeps the lines at their full length. A secret may span several.
pub fn clean_lines(text: &str) -> String {
    let lines = text.split('\n').map(|line| sanitize_up_to(line.trim_end_matches('\r'), usize::MAX));
    redact(&lines.collect::<Vec<_>>().join("\n"))
}

/// Replaces each secret in `text` with `REDACTED`. For text from outside, use [`clean`].
pub fn redact(text: &str) -> String {
    let text = redact_pem(text);
    let mut out = String::with_capacity(text.len());
    let mut state = ScanState::Plain;
    let mut rest = text.as_str();
    while let Some(first) = rest.chars().next() {
        let is_word = !is_separator(first);
        let end = rest.find(|ch| is_separator(ch) == is_word).unwrap_or(rest.len());
        let (piece, after) = rest.split_at(end);
        rest = after;
        if is_word {
            state = redact_token(piece, state, &mut out);
        } else {
            if !piece.chars().all(|ch| ch.is_whitespace() || matches!(ch, '"' | '\'')) {
                state = ScanState::Plain;
            }
            out.push_str(piece);
        }
    }
    out
}

fn is_separator(ch: char) -> bool {
    ch.is_whitespace() || "\"'`,;()[]{}<>|&".contains(ch)
}

fn redact_token(token: &str, state: ScanState, out: &mut String) -> ScanState {
    let is_scheme = |token: &str| matches!(token.to_ascii_lowercase().as_str(), "bearer" | "basic");
    let value = token.trim_start_matches(['=', ':']);
    let has_delimiter = value.len() < token.len();
    let is_value = state == ScanState::ExpectValue || (state == ScanState::AfterName && has_delimiter);
    if value.is_empty() || is_scheme(value) {
        out.push_str(token);
        return if is_value || !value.is_empty() { ScanState::ExpectValue } else { ScanState::Plain };
    }

    if is_value {
        out.push_str(&token[..token.len() - value.len()]);
        out.push_str(REDACTED);
        return ScanState::Plain;
    }

    let is_named_secret = |prefix: &str| prefix.split_once('=').is_some_and(|(name, _)| is_secret_name(name));
    if let Some((scheme, url)) = token.split_once("://").filter(|(prefix, _)| !is_named_secret(prefix)) {
        out.push_str(&format!("{scheme}://"));
        out.push_str(&redact_url(url));
        return ScanState::Plain;
    }

    // An error follows a path and a colon, even if the path has a word such as `secrets`.
    if token.starts_with('/') && !token.trim_end_matches(':').contains(['=', ':']) {
        out.push_str(&redact_by_pattern(token));
        return ScanState::Plain;
    }

    if let Some(index) = token.find(['=', ':']) {
        let (name, value) = token.split_at(index);
        if is_secret_name(name) {
            let value = value.trim_start_matches(['=', ':']);
            out.push_str(&token[..token.len() - value.len()]);
            if value.is_empty() {
                return ScanState::ExpectValue;
            }
            out.push_str(REDACTED);
            return ScanState::Plain;
        }
    }

    out.push_str(&redact_by_pattern(token));
    match is_secret_name(token) {
        true if token.starts_with("--") => ScanState::ExpectValue,
        true => ScanState::AfterName,
        false => ScanState::Plain,
    }
}

/// Redacts credentials, secret query values and webhook paths from a URL without its scheme.
fn redact_url(url: &str) -> String {
    let (authority, path) = url.find(['/', '?']).map_or((url, ""), |index| url.split_at(index));
    let host = authority.rsplit_once('@').map(|(_, host)| format!("{REDACTED}@{host}"));
    let host = host.unwrap_or_else(|| authority.to_owned());
    let lower = url.to_ascii_lowercase();
    if lower.contains("hook") {
        return if path.len() > 1 { format!("{host}/{REDACTED}") } else { host };
    }

    match path.split_once('?') {
        Some((path, query)) => {
            let (name, value) = query.split_once('=').unwrap_or((query, ""));
            let value = if is_secret_name(name) { REDACTED.to_owned() } else { redact_by_pattern(value) };
            format!("{host}{}?{name}={value}", redact_by_pattern(path))
        }
        None => format!("{host}{}", redact_by_pattern(path)),
    }
}

/// Redacts `token` if it looks like a secret, or else each such part between `=`, `:`, `@` and `/`.
fn redact_by_pattern(token: &str) -> String {
    if matches_secret_pattern(token) {
        return REDACTED.to_owned();
    }

    let mut out = String::with_capacity(token.len());
    let mut rest = token;
    while !rest.is_empty() {
        let end = rest.find(['=', ':', '@', '/']).unwrap_or(rest.len());
        let (part, after) = rest.split_at(end);
        out.push_str(if matches_secret_pattern(part) { REDACTED } else { part });
        let delimiter_len = after.len().min(1);
        out.push_str(&after[..delimiter_len]);
        rest = &after[delimiter_len..];
    }
    out
}

fn matches_secret_pattern(part: &str) -> bool {
    let part = part.trim_end_matches(['.', ':', '=']);
    let by_prefix =
        SECRET_PREFIXES.iter().any(|(prefix, min_len)| part.starts_with(prefix) && part.len() >= *min_len);
    by_prefix || is_bootstrap_token(part) || is_long_base64(part)
}

/// Returns whether `part` has the form of a kubeadm bootstrap token, such as `abcdef.0123456789abcdef`.
fn is_bootstrap_token(part: &str) -> bool {
    let is_plain = |text: &str| text.chars().all(|ch| ch.is_ascii_lowercase() || ch.is_ascii_digit());
    let Some((id, secret)) = part.split_once('.') else { return false };
    id.len() == 6 && secret.len() == 16 && is_plain(id) && is_plain(secret) && part.contains(char::is_numeric)
}

/// Returns whether `part` is at least 32 characters of standard or URL-safe base64 with at least three each
/// of uppercase letters, lowercase letters and digits.
fn is_long_base64(part: &str) -> bool {
    let is_base64 = |ch: char| ch.is_ascii_alphanumeric() || matches!(ch, '+' | '/' | '_' | '-' | '=');
    let count = |predicate: fn(&char) -> bool| part.chars().filter(predicate).count();
    part.len() >= 32
        && !part.starts_with('/')
        && part.chars().all(is_base64)
        && count(char::is_ascii_uppercase) >= 3
        && count(char::is_ascii_lowercase) >= 3
        && count(char::is_ascii_digit) >= 3
}

/// Redacts each PEM block. An unterminated block is redacted to the end of the text.
fn redact_pem(text: &str) -> String {
    const BEGIN: &str = "-----BEGIN";
    const END: &str = "-----END";
    let mut out = String::new();
    let mut rest = text;
    while let Some(index) = rest.find(BEGIN) {
        out.push_str(&rest[..index]);
        out.push_str(REDACTED);
        let block = &rest[index..];
        let end = block.find(END).map(|end| end + END.len());
        let close = end.and_then(|end| block[end..].find("-----").map(|close| end + close + 5));
        rest = close.map_or("", |close| &block[close..]);
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_values_of_secret_names() {
        let cases = [
            ("login with password=hunter2 failed", "login with password=[removed] failed"),
            ("password: hunter2, user: ops", "password: [removed], user: ops"),
            ("token = abc, the token expired", "token = [removed], the token expired"),
            (r#"{"token":"abc","node":"cp-1"}"#, r#"{"token":"[removed]","node":"cp-1"}"#),
            ("Authorization: Bearer abc.def", "Authorization: Bearer [removed]"),
            ("kubeadm join --token x1 --v 5", "kubeadm join --token [removed] --v 5"),
            ("--control-plane --certificate-key 0a1b2c", "--control-plane --certificate-key [removed]"),
            ("AWS_SECRET_ACCESS_KEY=abc/def", "AWS_SECRET_ACCESS_KEY=[removed]"),
            ("https://ops:pw@host:6443/x", "https://[removed]@host:6443/x"),
            ("https://hooks.slack.com/services/T0/B0/xyz", "https://hooks.slack.com/[removed]"),
            ("https://host?token=abc", "https://host?token=[removed]"),
            ("SECRET_URL=https://host/abc", "SECRET_URL=[removed]"),
            ("https://host/x?token=abc", "https://host/x?token=[removed]"),
        ];

        for (text, expected) in cases {
            assert_eq!(redact(text), expected);
        }
    }

    #[test]
    fn color_codes_hide_no_secret() {
        for text in ["\u{1b}[36mtoken\u{1b}[0m=hunter2", "token=\u{1b}[1;31mhunter2\u{1b}[0m"] {
            assert_eq!(clean(text), "token=[removed]");
            assert_eq!(clean_lines(&format!("a\r\n  {text}")), "a\n  token=[removed]");
        }
    }

    #[test]
    fn redacts_known_secret_formats() {
        for secret in [
            "eyJhbGciOiJSUzI1NiIs.eyJpc3MiOiJrdWJl.c2lnbmF0dXJl",
            "AKIAIOSFODNN7EXAMPLE",
            "ghp_0123456789abcdefghij",
            "abcdef.0123456789abcdef",
            "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t",
            "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY1234",
            "-----BEGIN RSA PRIVATE KEY----- MIIEow -----END RSA PRIVATE KEY-----",
        ] {
            let text = redact(&format!("before {secret} after"));
            assert_eq!(text, "before [removed] after", "{secret}");
        }
        assert_eq!(redact("x -----BEGIN CERTIFICATE----- MIIB"), "x [removed]");
    }

    #[test]
    fn keeps_ordinary_text() {
        for text in [
            "run reboot-cp-1-20251120T090000-ab12 is done",
            "boot 5f0c3f0e-6ad5-4b4e-8a7e-0a4c6a7d0f5e, image sha256:0123456789abcdef0123456789abcdef",
            "the token expired; MountVolume.SetUp failed: secret \"db\" not found",
            "unable to transform key \"/registry/secrets/a/b\": identity transformer tried to read",
            "open /run/secrets/token: no such file or directory",
            "kubectl uncordon cp-1 --context pitstop-sim",
            "evicting team-a/api-7d9c5b8f6d-x2x4z: maxUnavailable=0",
            "/var/lib/etcd/member/snap/Snapshot-20251120T090000Z-cp-1-etcd.db",
            "",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
