//! Selects a proxy from the environment, following the rules of Go's `httpproxy` package as kubectl does, and
//! connects through it.

mod connector;

pub(super) use connector::ProxyConnector;

use super::dial::split_port;
use ipnet::IpNet;
use std::net::IpAddr;

/// The proxy settings from the environment. Unset variables are empty.
#[derive(Default)]
#[expect(clippy::struct_field_names, reason = "named after the environment variables")]
pub(crate) struct ProxyEnv {
    /// `HTTPS_PROXY`.
    pub https_proxy: String,
    /// `HTTP_PROXY`.
    pub http_proxy: String,
    /// `NO_PROXY`.
    pub no_proxy: String,
}

impl ProxyEnv {
    /// Reads the proxy variables. Uppercase names take precedence over lowercase ones.
    pub(super) fn from_env() -> Self {
        let get = |name: &str| {
            let upper = std::env::var(name).unwrap_or_default();
            if upper.is_empty() { std::env::var(name.to_lowercase()).unwrap_or_default() } else { upper }
        };
        Self { https_proxy: get("HTTPS_PROXY"), http_proxy: get("HTTP_PROXY"), no_proxy: get("NO_PROXY") }
    }

    /// Returns the proxy for `server` as written in the environment, or `None` to connect directly.
    pub(super) fn proxy_for(&self, server: &http::Uri) -> Option<String> {
        let (proxy, port) = match server.scheme_str() {
            Some("http") => (&self.http_proxy, 80),
            _ => (&self.https_proxy, 443),
        };
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        if proxy.is_empty() || self.bypasses_proxy(host, server.port_u16().unwrap_or(port)) {
            return None;
        }
        Some(proxy.clone())
    }

    fn bypasses_proxy(&self, host: &str, port: u16) -> bool {
        let host = host.trim_end_matches('.').to_lowercase();
        let address: Option<IpAddr> = host.parse().ok();
        if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
            return true;
        }

        self.no_proxy
            .split(',')
            .map(|entry| entry.trim().to_lowercase())
            .filter(|entry| !entry.is_empty())
            .any(|entry| {
                if entry == "*" {
                    return true;
                }
                if let Ok(network) = entry.parse::<IpNet>() {
                    return address.is_some_and(|address| network.contains(&address));
                }

                let (name, entry_port) = split_port(&entry);
                if entry_port.is_some_and(|entry_port| entry_port != port) {
                    return false;
                }

                match (address, name.parse::<IpAddr>()) {
                    (Some(address), Ok(other)) => address == other,
                    (None, Err(_)) => matches_domain(&host, name),
                    _ => false,
                }
            })
    }
}

/// Matches `host` against a `NO_PROXY` entry. `example.org` matches that domain and its subdomains, while
/// `.example.org` and `*.example.org` match only subdomains.
fn matches_domain(host: &str, name: &str) -> bool {
    let suffix = name.strip_prefix('*').unwrap_or(name);
    if suffix.starts_with('.') {
        return host.ends_with(suffix);
    }
    host == suffix || host.strip_suffix(suffix).is_some_and(|rest| rest.ends_with('.'))
}

/// Adds `http://` to a bare `host:port`, and rewrites `socks5h` to `socks5`, which the client treats the same
/// way.
pub(crate) fn normalize_proxy_url(proxy: &str) -> String {
    match proxy.split_once("://") {
        None => format!("http://{proxy}"),
        Some(("socks5h", rest)) => format!("socks5://{rest}"),
        Some(_) => proxy.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matching_follows_go() {
        let environment = ProxyEnv {
            https_proxy: "proxy:3128".into(),
            http_proxy: String::new(),
            no_proxy: "example.org, .corp,*.lab,10.0.0.0/8,192.0.2.7,host.only:6443,[fd00::1]:443,,".into(),
        };
        let direct = |server: &str| environment.proxy_for(&server.parse().unwrap()).is_none();

        for server in [
            "https://127.0.0.1:6443",
            "https://localhost",
            "https://[::1]:6443",
            "https://example.org",
            "https://api.example.org:6443",
            "https://a.corp",
            "https://b.lab",
            "https://10.1.2.3:6443",
            "https://192.0.2.7:6443",
            "https://host.only:6443",
            "https://[fd00::1]",
            "http://elsewhere.net",
        ] {
            assert!(direct(server), "{server}");
        }

        for server in [
            "https://elsewhere.net",
            "https://badexample.org",
            "https://corp",
            "https://lab",
            "https://11.0.0.1",
            "https://host.only:443",
            "https://[fd00::1]:6443",
        ] {
            assert!(!direct(server), "{server}");
        }
    }

    #[test]
    fn normalizes_proxy_urls() {
        assert_eq!(normalize_proxy_url("proxy:3128"), "http://proxy:3128");
        assert_eq!(normalize_proxy_url("socks5h://p:1080"), "socks5://p:1080");
        assert_eq!(normalize_proxy_url("https://p"), "https://p");
    }
}
