//! Probe targets and their address syntax.

use crate::base::secret::redact;
use crate::base::text::sanitize;
use std::fmt;
use url::{Position, Url};

/// The endpoint that a probe sends requests to.
///
/// An address may contain credentials, so use `redacted` for display, logs and journals.
#[derive(Clone, PartialEq, Eq)]
pub enum ProbeTarget {
    /// An HTTP GET that succeeds with a status from 200 to 399, like a kubelet probe. Redirects are not
    /// followed.
    Http { url: Url },
    Tcp {
        /// The host and port, with an IPv6 address in brackets.
        address: String,
    },
    Dns {
        /// The DNS server and port to query over UDP, or `None` for the system resolver.
        server: Option<String>,
        name: String,
    },
    Service {
        namespace: String,
        /// The Service name, prefixed with `https:` if it uses TLS.
        name: String,
        port: String,
        /// The path, including the leading `/`.
        path: String,
    },
}

impl ProbeTarget {
    /// Returns whether requests go through a cluster's API server.
    pub fn is_service(&self) -> bool {
        matches!(self, Self::Service { .. })
    }

    /// Parses `http://…`, `https://…`, `tcp://host:port`, `dns://name`, `dns://server/name`,
    /// `service://namespace/name:port/path` or `service://namespace/https:name:port/path`.
    ///
    /// Error messages never include the input.
    pub fn parse(text: &str) -> Result<Self, String> {
        const FORMS: &str = "a probe must be http://…, https://…, tcp://HOST:PORT, dns://NAME, dns://SERVER/NAME or \
             service://NAMESPACE/NAME:PORT/PATH";

        let text = text.trim();
        let (scheme, rest) = text.split_once("://").ok_or(FORMS)?;
        if rest.is_empty() || rest.chars().any(|ch| ch.is_whitespace() || ch.is_control()) {
            return Err(FORMS.to_owned());
        }

        match scheme {
            "http" | "https" => parse_http(text),
            "tcp" => match rest.rsplit_once(':') {
                Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0) => {
                    Ok(Self::Tcp { address: rest.to_owned() })
                }
                _ => Err("tcp:// requires a host and port, such as tcp://db.example.org:5432".to_owned()),
            },
            "dns" => parse_dns(rest),
            "service" => parse_service(rest),
            _ => Err(FORMS.to_owned()),
        }
    }

    /// Returns the host or service name, which is the default name of the probe.
    pub fn host(&self) -> String {
        let text = match self {
            Self::Http { url } => &url[Position::BeforeHost..Position::AfterPort],
            Self::Tcp { address } => address,
            Self::Dns { name, .. } => name,
            Self::Service { name, .. } => name.strip_prefix("https:").unwrap_or(name),
        };
        sanitize(text)
    }

    /// Returns the full address if it is safe to store in a journal, or `None` if it has credentials, a query
    /// string or anything that resembles a secret.
    pub fn storable_address(&self) -> Option<String> {
        let redacted = self.redacted();
        let is_lossless = Self::parse(&redacted).is_ok_and(|parsed| parsed == *self);
        is_lossless.then_some(redacted)
    }

    /// Returns the address without credentials, the query string or anything that resembles a secret.
    pub fn redacted(&self) -> String {
        let text = match self {
            Self::Http { url } => {
                let query = if url.query().is_some() { "?…" } else { "" };
                format!("{}://{}{}{query}", url.scheme(), self.host(), redact(url.path()))
            }
            Self::Tcp { address } => format!("tcp://{address}"),
            Self::Dns { server: Some(server), name } => format!("dns://{server}/{name}"),
            Self::Dns { server: None, name } => format!("dns://{name}"),
            Self::Service { namespace, name, port, path } => {
                let (path, query) =
                    path.split_once('?').map_or((path.as_str(), ""), |(path, _)| (path, "?…"));
                format!("service://{namespace}/{name}:{port}{}{query}", redact(path))
            }
        };
        sanitize(&text)
    }
}

impl fmt::Debug for ProbeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.redacted())
    }
}

fn parse_http(text: &str) -> Result<ProbeTarget, String> {
    const ESCAPES: &str = "in a password, write /, ? and # as %2F, %3F and %23";

    let mut url = Url::parse(text).map_err(|error| format!("invalid URL: {error}; {ESCAPES}"))?;
    // Such a character ends the host early. In `ann:12/x@web`, the start of the password passes for a port, and
    // all of it would be shown.
    let has_colon = url.port().is_some() || url.password().is_some();
    let has_later_host = url[Position::BeforePath..].replace("/@", "").contains('@');
    if has_colon && has_later_host {
        return Err(format!("the URL has an @ after its host; {ESCAPES}, and elsewhere write @ as %40"));
    }

    url.set_fragment(None);
    Ok(ProbeTarget::Http { url })
}

fn parse_dns(rest: &str) -> Result<ProbeTarget, String> {
    const USAGE: &str =
        "dns:// requires a name; use dns://NAME, or dns://SERVER/NAME to query a specific server";
    let is_name = |name: &str| {
        let name = name.strip_suffix('.').unwrap_or(name);
        let is_label = |label: &str| !label.is_empty() && label.len() <= 63 && label.is_ascii();
        !name.is_empty() && name.len() <= 253 && name.split('.').all(is_label)
    };
    let (server, name) = match rest.split_once('/') {
        None => (None, rest),
        Some((server, name)) if !server.is_empty() => (Some(with_default_port(server, 53)), name),
        Some((_, name)) => (None, name),
    };
    if is_name(name) { Ok(ProbeTarget::Dns { server, name: name.to_owned() }) } else { Err(USAGE.to_owned()) }
}

/// Appends `port` unless `host` already has one, so `10.96.0.10` becomes `10.96.0.10:53`.
fn with_default_port(host: &str, port: u16) -> String {
    let has_port = match host.rsplit_once(':') {
        Some((before, _)) if before.starts_with('[') => before.ends_with(']'),
        Some((before, _)) => !before.contains(':'),
        None => false,
    };
    match host.contains(':') && !host.starts_with('[') && !has_port {
        true => format!("[{host}]:{port}"),
        false if has_port => host.to_owned(),
        false => format!("{host}:{port}"),
    }
}

fn parse_service(rest: &str) -> Result<ProbeTarget, String> {
    let usage_error =
        || "service:// requires a namespace, name and port, such as service://shop/web:80/healthz".to_owned();
    let (namespace, rest) = rest.split_once('/').ok_or_else(usage_error)?;
    let (object, path) =
        rest.split_once('/').map_or((rest, "/".to_owned()), |(object, path)| (object, format!("/{path}")));
    let (name, port) = object.rsplit_once(':').ok_or_else(usage_error)?;

    let is_valid = |part: &str| {
        !part.is_empty() && part.chars().all(|ch| ch.is_ascii_alphanumeric() || "-.".contains(ch))
    };
    let bare = name.strip_prefix("https:").unwrap_or(name);
    if !is_valid(namespace) || !is_valid(bare) || !is_valid(port) {
        return Err(usage_error());
    }

    let [namespace, name, port] = [namespace, name, port].map(str::to_owned);
    Ok(ProbeTarget::Service { namespace, name, port, path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_redacts_addresses() {
        for (text, host, redacted) in [
            ("http://web.example.org", "web.example.org", "http://web.example.org/"),
            ("https://ann:pw@web:8443/a/b?token=x#y", "web:8443", "https://web:8443/a/b?…"),
            ("http://[::1]:81/@x", "[::1]:81", "http://[::1]:81/@x"),
            ("http://ann:p^w@x@web/", "web", "http://web/"),
            ("http://[::1]/@x", "[::1]", "http://[::1]/@x"),
            ("tcp://db:5432", "db:5432", "tcp://db:5432"),
            ("dns://example.org", "example.org", "dns://example.org"),
            (
                "dns://10.96.0.10/kubernetes.default.svc.cluster.local.",
                "kubernetes.default.svc.cluster.local.",
                "dns://10.96.0.10:53/kubernetes.default.svc.cluster.local.",
            ),
            ("dns://[::1]:5353/a.b", "a.b", "dns://[::1]:5353/a.b"),
            ("dns://fd00::a/a.b", "a.b", "dns://[fd00::a]:53/a.b"),
            ("service://shop/web:80", "web", "service://shop/web:80/"),
            ("service://shop/https:web:https/ok?k=v", "web", "service://shop/https:web:https/ok?…"),
        ] {
            let target = ProbeTarget::parse(text).expect(text);
            assert_eq!((target.host().as_str(), target.redacted().as_str()), (host, redacted), "{text}");
            assert_eq!(format!("{target:?}"), redacted);
            let is_lossless = !redacted.contains('?') && !text.contains("ann:");
            assert_eq!(target.storable_address().as_deref(), is_lossless.then_some(redacted), "{text}");
        }
    }

    #[test]
    fn addresses_with_secrets_are_not_storable() {
        for text in [
            "http://ann:pw@web/",
            "http://web/?key=1",
            "http://web/token=abcdef0123456789",
            "service://shop/web:80/ok?k=v",
        ] {
            assert_eq!(ProbeTarget::parse(text).expect(text).storable_address(), None, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_addresses_without_echoing_them() {
        for text in [
            "",
            "web",
            "ftp://web",
            "http://",
            "https://topsecret:pw@/x",
            "https://ann:topsecret/x@web/",
            "https://ann:topsecret?x@web/",
            "https://ann:topsecret#x@web/",
            "https://ann:12/topsecret@web/",
            "https://ann:12?topsecret@web/",
            "https://ann:a@b/topsecret@web/",
            "http://web:65536/",
            "tcp://db",
            "tcp://db:0",
            "tcp://:80",
            "dns://",
            "dns://10.0.0.1/",
            "dns://a..b",
            "service://shop",
            "service://shop/web",
            "service://sh op/web:80",
            "service://shop/we%2Fb:80",
            "http://we b/topsecret",
        ] {
            let error = ProbeTarget::parse(text).expect_err(text);
            assert!(!error.contains("topsecret"), "{error}");
        }
    }
}
