//! A minimal Redfish (DSP0266) client for power control: reads a system's `PowerState`, overrides its boot source and
//! invokes `ComputerSystem.Reset`.

use super::{Bmc, Protocol, Switch, tls, wrong_password};
use crate::backend::error::Error;
use crate::backend::http::send;
use crate::domain::ids::NodeName;
use crate::domain::power::{NextBoot, PowerState};
use crate::domain::report::FailureKind;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{Method, Request, StatusCode, header};
use hyper::body::Bytes;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

const LIMIT: Duration = Duration::from_secs(20);
const MOST_BODY: usize = 1024 * 1024;
const MOST_REDIRECTS: usize = 3;
const SYSTEMS: &str = "/redfish/v1/Systems";
const SESSIONS: &str = "/redfish/v1/SessionService/Sessions";

/// Fetches the system's power state.
pub(super) async fn status(bmc: &Bmc, node: &NodeName) -> Result<PowerState, Error> {
    let mut talk = RedfishClient::begin(bmc, node).await?;
    let answer = talk.system().await;
    talk.end().await;
    Ok(power(&answer?.1))
}

/// Requests a power action. Returns `false` if the system does not support it.
pub(super) async fn change(bmc: &Bmc, node: &NodeName, to: Switch) -> Result<bool, Error> {
    let mut talk = RedfishClient::begin(bmc, node).await?;
    let answer = talk.reset(to).await;
    talk.end().await;
    answer
}

/// Overrides the boot source for the next boot only.
pub(super) async fn boot_from(bmc: &Bmc, node: &NodeName, next: NextBoot) -> Result<(), Error> {
    let target = match next {
        NextBoot::Pxe => "Pxe",
        NextBoot::Disk => "Hdd",
        NextBoot::Cdrom => "Cd",
        NextBoot::Bios => "BiosSetup",
    };
    let change = json!({"Boot": {"BootSourceOverrideTarget": target, "BootSourceOverrideEnabled": "Once"}});
    let mut talk = RedfishClient::begin(bmc, node).await?;
    let answer = match talk.system().await {
        Ok((path, _)) => talk.send("set the next boot of", Method::PATCH, &path, Some(&change)).await,
        Err(error) => Err(error),
    };
    talk.end().await;
    answer.map(drop)
}

/// Selects the first `ResetType` that performs `action` and is listed in `allowed`. If `allowed` is `None`, every type
/// is assumed to be supported.
///
/// `ForceRestart` does not cut the power, so it is selected only if the power cannot be cut.
fn kind(to: Switch, allowed: Option<&[String]>) -> Option<&'static str> {
    let may = |kind: &str| allowed.is_none_or(|allowed| allowed.iter().any(|one| one == kind));
    let first = |kinds: &[&'static str]| kinds.iter().copied().find(|kind| may(kind));
    match to {
        Switch::On => first(&["On", "ForceOn", "PushPowerButton"]),
        Switch::Off => first(&["ForceOff"]),
        Switch::Cycle if may("PowerCycle") || may("ForceOff") => first(&["PowerCycle"]),
        Switch::Cycle => first(&["ForceRestart"]),
    }
}

fn power(system: &Value) -> PowerState {
    match system["PowerState"].as_str() {
        Some("On") => PowerState::On,
        Some("Off") => PowerState::Off,
        Some(other) => PowerState::Other(crate::domain::text::clean(other)),
        None => PowerState::Other("not told".to_owned()),
    }
}

struct RedfishClient<'a> {
    bmc: &'a Bmc,
    node: &'a NodeName,
    /// The name and value of the authentication header sent with every request.
    credentials: (&'static str, Zeroizing<String>),
    /// The path of the session resource, if session authentication is in use.
    session: Option<String>,
}

struct RedfishResponse {
    status: StatusCode,
    headers: http::HeaderMap,
    body: Value,
}

impl RedfishResponse {
    fn leads_to(&self) -> Option<String> {
        if !matches!(self.status.as_u16(), 301 | 302 | 307 | 308) {
            return None;
        }
        let place = self.headers.get(header::LOCATION)?.to_str().ok()?;
        path_of(place).map(str::to_owned)
    }
}

/// Extracts the path from a `Location` value, discarding any host. Returns `None` for paths outside `/redfish/`.
fn path_of(place: &str) -> Option<&str> {
    let path = match place.split_once("://") {
        Some((_, rest)) => &rest[rest.find('/')?..],
        None => place,
    };
    path.starts_with("/redfish/").then_some(path)
}

fn authority(host: &str, port: u16) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    if port == 443 { host } else { format!("{host}:{port}") }
}

impl<'a> RedfishClient<'a> {
    async fn begin(bmc: &'a Bmc, node: &'a NodeName) -> Result<Self, Error> {
        let password = bmc.password(node).await?;
        let Protocol::Redfish { session, .. } = &bmc.protocol else {
            return Err(Error::new(
                FailureKind::Unexpected,
                "speak Redfish to",
                bmc.label(node),
                "it does not speak Redfish",
            ));
        };
        let basic = Zeroizing::new(format!("{}:{}", bmc.user, password.as_str()));
        let basic = Zeroizing::new(format!("Basic {}", BASE64.encode(basic.as_bytes())));
        let mut talk = Self { bmc, node, credentials: ("authorization", basic), session: None };
        if *session {
            talk.log_in(&password).await?;
        }
        Ok(talk)
    }

    /// Creates a session and uses its token instead of the password from then on.
    async fn log_in(&mut self, password: &str) -> Result<(), Error> {
        self.credentials = ("x-pitstop-none", Zeroizing::new(String::new()));
        let login = json!({"UserName": self.bmc.user, "Password": password});
        let answer = self.send("log in to", Method::POST, SESSIONS, Some(&login)).await?;
        let text = |name: &str| answer.headers.get(name).and_then(|value| value.to_str().ok());
        let Some(token) = text("x-auth-token") else {
            return Err(self.fail(FailureKind::Unexpected, "log in to", "it gave no token"));
        };
        self.credentials = ("x-auth-token", Zeroizing::new(token.to_owned()));
        self.session = text("location")
            .and_then(path_of)
            .map(str::to_owned)
            .or_else(|| answer.body["@odata.id"].as_str().map(str::to_owned));
        Ok(())
    }

    /// Deletes the session, if any. Errors are ignored because sessions expire after a few minutes.
    async fn end(mut self) {
        if let Some(session) = self.session.take() {
            let _ = self.send("log out of", Method::DELETE, &session, None).await;
        }
    }

    /// Fetches the configured system, or the only one, and returns its path and body.
    async fn system(&mut self) -> Result<(String, Value), Error> {
        const OP: &str = "read the power of";
        let Protocol::Redfish { system, .. } = &self.bmc.protocol else {
            return Err(self.fail(FailureKind::Unexpected, OP, "it does not speak Redfish"));
        };
        let path = if let Some(path) = system {
            path.clone()
        } else {
            let list = self.send(OP, Method::GET, SYSTEMS, None).await?.body;
            let members = list["Members"].as_array().map(Vec::as_slice).unwrap_or_default();
            match members {
                [only] => only["@odata.id"].as_str().unwrap_or_default().to_owned(),
                [] => return Err(self.fail(FailureKind::Unexpected, OP, "it names no system")),
                many => {
                    let words =
                        format!("it has {} systems, and the configuration does not say which", many.len());
                    return Err(self
                        .fail(FailureKind::Local, OP, &words)
                        .hint("name it: system = \"/redfish/v1/Systems/…\""));
                }
            }
        };
        // The path may come from the BMC and must not point to another host.
        if !path.starts_with("/redfish/") {
            return Err(self.fail(FailureKind::Unexpected, OP, "the system's path is not valid"));
        }
        let body = self.send(OP, Method::GET, &path, None).await?.body;
        Ok((path, body))
    }

    async fn reset(&mut self, to: Switch) -> Result<bool, Error> {
        const OP: &str = "change the power of";
        let (path, system) = self.system().await?;
        let action = &system["Actions"]["#ComputerSystem.Reset"];
        let allowed = self.allowed(action).await;
        let Some(kind) = kind(to, allowed.as_deref()) else { return Ok(false) };
        let target = action["target"].as_str().filter(|target| target.starts_with("/redfish/"));
        let target = target.map_or_else(|| format!("{path}/Actions/ComputerSystem.Reset"), str::to_owned);
        match self.send(OP, Method::POST, &target, Some(&json!({"ResetType": kind}))).await {
            Ok(_) => Ok(true),
            // The BMC did not list its reset types, so treat a 400 as unsupported.
            Err(error) if error.code == Some(400) && allowed.is_none() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the allowed reset types, from the action itself or from the `ActionInfo` resource that it references.
    async fn allowed(&self, action: &Value) -> Option<Vec<String>> {
        let texts = |values: &Value| -> Option<Vec<String>> {
            Some(values.as_array()?.iter().filter_map(Value::as_str).map(str::to_owned).collect())
        };
        if let Some(values) =
            texts(&action["ResetType@Redfish.AllowableValues"]).filter(|values| !values.is_empty())
        {
            return Some(values);
        }
        let path = action["@Redfish.ActionInfo"].as_str().filter(|path| path.starts_with("/redfish/"))?;
        let about = self.send("read the power of", Method::GET, path, None).await.ok()?.body;
        let parameters = about["Parameters"].as_array()?;
        texts(&parameters.iter().find(|parameter| parameter["Name"] == "ResetType")?["AllowableValues"])
    }

    fn fail(&self, kind: FailureKind, op: &'static str, why: &str) -> Error {
        Error::new(kind, op, self.bmc.label(self.node), why)
    }

    /// Sends a request and follows redirects, which many BMCs use to add a trailing slash. Redirects never leave the
    /// host.
    async fn send(
        &self,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<RedfishResponse, Error> {
        let mut path = path.to_owned();
        for _ in 0..=MOST_REDIRECTS {
            let exchange = self.exchange(op, method.clone(), &path, body);
            let Ok(answer) = tokio::time::timeout(LIMIT, exchange).await else {
                return Err(self.fail(FailureKind::Timeout, op, "no answer in time"));
            };
            let answer = answer?;
            let (bmc, asked) = (&self.bmc.host, format!("{method} {path}"));
            let (kind, status) = (body.and_then(|body| body["ResetType"].as_str()), answer.status.as_u16());
            tracing::info!(node = %self.node, bmc, asked, kind, status, "redfish");
            match answer.leads_to() {
                Some(next) if next != path => path = next,
                _ => return self.judge(op, answer),
            }
        }
        Err(self.fail(FailureKind::Unexpected, op, "it sends requests from one place to the next"))
    }

    fn judge(&self, op: &'static str, answer: RedfishResponse) -> Result<RedfishResponse, Error> {
        match answer.status {
            status if status.is_success() => Ok(answer),
            StatusCode::UNAUTHORIZED => Err(wrong_password(self.bmc, self.node)),
            StatusCode::FORBIDDEN => {
                let words = format!("the user {} may not do this", self.bmc.user);
                Err(self.fail(FailureKind::Forbidden, op, &words))
            }
            status => {
                let said = answer.body["error"]["@Message.ExtendedInfo"][0]["Message"]
                    .as_str()
                    .or_else(|| answer.body["error"]["message"].as_str())
                    .unwrap_or("no reason given");
                let words = format!("{}: {said}", status.as_u16());
                Err(self.fail(FailureKind::Refused, op, &words).with_code(status.as_u16()))
            }
        }
    }

    async fn exchange(
        &self,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<RedfishResponse, Error> {
        let Protocol::Redfish { ca, fingerprint, .. } = &self.bmc.protocol else {
            return Err(self.fail(FailureKind::Unexpected, op, "it does not speak Redfish"));
        };
        let label = self.bmc.label(self.node);
        let config = tls::config(ca.as_deref(), fingerprint.as_deref(), &label)?;
        let unreachable =
            |error: &dyn std::fmt::Display| self.fail(FailureKind::Unreachable, op, &error.to_string());
        let port = self.bmc.port.unwrap_or(443);
        let stream =
            TcpStream::connect((self.bmc.host.as_str(), port)).await.map_err(|error| unreachable(&error))?;
        let name = ServerName::try_from(self.bmc.host.clone()).map_err(|error| unreachable(&error))?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| {
            self.fail(
                FailureKind::Identity,
                op,
                &format!("its certificate is not the one that is configured, or TLS failed: {error}"),
            )
        })?;
        let text = Zeroizing::new(body.map(Value::to_string).unwrap_or_default());
        let (header_name, value) = &self.credentials;
        let mut value = http::HeaderValue::from_str(value).map_err(|_| {
            self.fail(FailureKind::Local, op, "the password has characters that cannot be sent")
        })?;
        value.set_sensitive(true);
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, authority(&self.bmc.host, port))
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json")
            .header("odata-version", "4.0")
            .header(*header_name, value)
            .body(Bytes::copy_from_slice(text.as_bytes()))
            .map_err(|error| self.fail(FailureKind::Unexpected, op, &error.to_string()))?;
        let response = send(Box::new(stream), request).await.map_err(|error| unreachable(&error))?;
        let (parts, body) = response.into_parts();
        let body = body.read(MOST_BODY).await.map_err(|error| unreachable(&error))?;
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        Ok(RedfishResponse { status: parts.status, headers: parts.headers, body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_power_is_cut_where_it_can_be() {
        let of = |to, allowed: &[&str]| {
            let allowed: Vec<String> = allowed.iter().map(|kind| (*kind).to_owned()).collect();
            kind(to, Some(&allowed))
        };
        assert_eq!(of(Switch::Cycle, &["On", "ForceOff", "ForceRestart", "PowerCycle"]), Some("PowerCycle"));
        // The cycle is emulated by powering off and on.
        assert_eq!(of(Switch::Cycle, &["On", "ForceOff", "ForceRestart"]), None);
        assert_eq!(of(Switch::Cycle, &["On", "ForceRestart"]), Some("ForceRestart"));
        assert_eq!(of(Switch::On, &["PushPowerButton", "ForceOff"]), Some("PushPowerButton"));
        assert_eq!(of(Switch::Off, &["GracefulShutdown"]), None);
        assert_eq!(
            [Switch::On, Switch::Off, Switch::Cycle].map(|to| kind(to, None)),
            [Some("On"), Some("ForceOff"), Some("PowerCycle")]
        );
    }

    #[test]
    fn redirects_stay_on_the_host() {
        assert_eq!(path_of("/redfish/v1/Systems/"), Some("/redfish/v1/Systems/"));
        assert_eq!(path_of("https://elsewhere.example.org/redfish/v1/"), Some("/redfish/v1/"));
        assert_eq!(path_of("https://elsewhere.example.org"), None);
        assert_eq!(path_of("/login.html"), None);
        assert_eq!(authority("fd00::5", 443), "[fd00::5]");
        assert_eq!(authority("bmc-1", 8443), "bmc-1:8443");
    }
}
