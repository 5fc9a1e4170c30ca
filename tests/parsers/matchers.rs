//! A matcher as people really write it does what they meant, or is refused with the cause.

use pitstop::config::parse;
use pitstop_backend::monitoring::{Labels, Matchers, Monitoring};
use std::path::Path;

pub const ACCEPTED: [&str; 16] = [
    r#"severity="critical""#,
    "severity=critical",
    "\u{a0}{ severity = critical ,\r\n\tteam != db, }\n",
    r#"{"severity"="critical"}"#,
    r#"severity=~"critical|page""#,
    "severity=~crit.*|page",
    r#"severity!~"info|warning",severity!="none""#,
    r#"alertname=~"(?i)ceph.{1,9}",host="*.example.org""#,
    r#"alertname=~"\p{Lu}\w+""#,
    r#"team=~"db|""#,
    r#"city="Zürich""#,
    "city=Zürich",
    r#"path=~"/var/.*/""#,
    r#"route=~"a\|b\*""#,
    r#""Severity"!="x""#,
    r#"severity=~"critical",instance=10.0.0.1:9100"#,
];

#[test]
fn usual_spellings_match() {
    let labels = [
        ("alertname", "CephDown"),
        ("severity", "critical"),
        ("host", "*.example.org"),
        ("city", "Zürich"),
        ("path", "/var/lib/"),
        ("route", "a|b*"),
        ("instance", "10.0.0.1:9100"),
    ];
    let labels: Labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    for text in ACCEPTED {
        assert_eq!(Matchers::try_from(text.to_owned()).map(|all| all.matches(&labels)), Ok(true), "{text}");
    }
}

#[test]
fn mistakes_are_refused_with_their_cause() {
    let mut missed = Vec::new();
    for (text, cause) in [
        ("severity=“critical”", "typographic quote"),
        ("severity=‘critical’", "typographic quote"),
        ("severity=„critical“", "typographic quote"),
        ("severity=«critical»", "typographic quote"),
        (r#"severity="“critical”""#, "typographic quote"),
        (r#"severity="'critical'""#, "quoted twice"),
        ("severity=critical}", "stray brace"),
        ("severity=~critical}", "stray brace"),
        (r#"severity="critical"}"#, "stray brace"),
        (r#"{severity="critical""#, "opening brace"),
        (r#"severity="critical}""#, "punctuation"),
        ("severity=critical;", "unexpected ';'"),
        ("severity=critical\u{200b}", "U+200B"),
        ("severity=\"criti\u{ad}cal\"", "U+00AD"),
        ("severity=\"critical\u{a0}\"", "U+00A0"),
        ("\u{feff}severity=critical", "U+FEFF"),
        ("severity=\u{441}ritical", "Cyrillic"),
        (r#"namespace="kube–system""#, "U+2013"),
        (r#"severity="critical ""#, "remove the space"),
        (r#"severity=~"critical | page""#, "remove the space"),
        (r#"severity=="critical""#, "== is not an operator"),
        (r#"severity~="critical""#, "~= is not an operator"),
        ("severity=!info", "=! is not an operator"),
        ("severity!=~info", "!=~ is not an operator"),
        ("severity=>warning", "=> is not an operator"),
        ("severity= ~critical", "unexpected '~'"),
        (r#"severity="~critical""#, "before the quote"),
        (r#"severity="critical|page""#, "use =~"),
        (r#"alertname!="Kube.*""#, "use =~"),
        (r#"namespace="dev-*""#, "use =~"),
        (r#"severity=~"critical,page""#, "a|b"),
        (r#"severity=~"[critical|page]""#, "a|b"),
        (r#"alertname=~"Kube*""#, "use .*"),
        ("severity=~/critical/", "slashes"),
        (r#"severity="critical",severity="page""#, "never match together"),
        (r#"Severity="critical""#, "the label severity"),
        (r#"serverity!="critical""#, "the label severity"),
        (r#"alert_name="Down""#, "the label alertname"),
        (r#"severity="critcal""#, "did you mean critical"),
        (r#"alertstate="firing""#, "no label alertstate"),
        (r#"node="{node}""#, "{node} is not replaced"),
    ] {
        let result = Matchers::try_from(text.to_owned());
        if !result.as_ref().is_err_and(|message| message.contains(cause)) {
            missed.push(format!("{text:?}: {:?}", result.map(|_| "accepted")));
        }
    }
    assert!(missed.is_empty(), "{}: {missed:#?}", missed.len());
}

fn monitoring(keys: &str) -> Result<Monitoring, String> {
    let text = format!("[cluster.'*'.monitoring]\nalertmanager = 'http://alerts'\n{keys}");
    let config = parse(&text, Path::new("config.toml")).map_err(|failure| failure.to_line())?;
    Ok(config.cluster("any").service_options().health.monitoring)
}

#[test]
fn settings_that_disable_a_safeguard_or_silence_too_much_are_refused() {
    let mut missed = Vec::new();
    for (keys, cause) in [
        ("ignore = ['alertname=Noise']", "requires block_on"),
        ("block_on = ['severity=critical']\nignore = ['alertname=~.+']", "never blocks"),
        ("block_on = ['severity=critical']\nignore = ['team=~.*']", "never blocks"),
        ("block_on = ['severity=critical,team=db']\nignore = ['severity!=info']", "never blocks"),
        ("silence = ['team!=db']", "nearly every alert"),
        ("silence = ['alertname=~.+']", "nearly every alert"),
        ("silence = ['severity=none']", "Watchdog"),
        ("silence = ['node=\"{name}\"']", "{name} is not replaced"),
        ("silence = ['node=\"{{node}}\"']", "single braces"),
        ("silence = ['node=“{node}”']", "typographic quote"),
        ("silence = 'node={node}'", "a list of matchers"),
    ] {
        let result = monitoring(keys);
        if !result.as_ref().is_err_and(|message| message.contains(cause)) {
            missed.push(format!("{keys:?}: {:?}", result.map(|_| "accepted")));
        }
    }
    assert!(missed.is_empty(), "{}: {missed:#?}", missed.len());
}

#[test]
fn silence_is_a_boolean_or_a_list() {
    for (value, expected) in [("true", true), ("false", false), ("[]", false), ("['node={node}']", true)] {
        let keys = format!("block_on = ['severity=critical']\nignore = ['team!=db']\nsilence = {value}");
        assert_eq!(monitoring(&keys).map(|monitoring| monitoring.silence), Ok(expected));
    }
}
