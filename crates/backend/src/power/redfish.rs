//! A minimal Redfish (DSP0266) client for power control: reads a system's `PowerState`, overrides its boot
//! source and invokes `ComputerSystem.Reset`.

use super::{Machine, PowerAction, RedfishOptions, tls};
use crate::http::send;
use crate::{Error, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{Method, Request, StatusCode, header};
use hyper::body::Bytes;
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::{FailureKind, NextBoot};
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_BODY_BYTES: usize = 1024 * 1024;
const MAX_REDIRECTS: usize = 3;
const SYSTEMS_PATH: &str = "/redfish/v1/Systems";
const SESSIONS_PATH: &str = "/redfish/v1/SessionService/Sessions";

/// Fetches the system's power state.
pub(super) async fn fetch_power_state(machine: Machine<'_>, options: &RedfishOptions) -> Result<PowerState> {
    let client = RedfishClient::connect(machine, options).await?;
    let result = client.fetch_system().await;
    client.close().await;
    Ok(parse_power_state(&result?.1.body))
}

/// Requests a power action. Returns `false` if the system does not support it.
pub(super) async fn request_action(
    machine: Machine<'_>,
    options: &RedfishOptions,
    action: PowerAction,
) -> Result<bool> {
    let client = RedfishClient::connect(machine, options).await?;
    let result = client.reset(action).await;
    client.close().await;
    result
}

/// Overrides the boot source for the next boot only.
pub(super) async fn set_boot_device(
    machine: Machine<'_>,
    options: &RedfishOptions,
    device: NextBoot,
) -> Result<()> {
    let target = match device {
        NextBoot::Pxe => "Pxe",
        NextBoot::Disk => "Hdd",
        NextBoot::Cdrom => "Cd",
        NextBoot::Bios => "BiosSetup",
    };

    let patch = json!({"Boot": {"BootSourceOverrideTarget": target, "BootSourceOverrideEnabled": "Once"}});
    let client = RedfishClient::connect(machine, options).await?;
    let result = match client.fetch_system().await {
        Ok((path, system)) => client.patch("set the next boot device on", &path, system.etag(), &patch).await,
        Err(error) => Err(error),
    };

    client.close().await;
    result.map(drop)
}

/// Selects the first `ResetType` that performs `action` and is listed in `allowed`. If `allowed` is `None`,
/// every type is assumed to be supported.
///
/// `ForceRestart` does not cut the power, so it is selected only if the power cannot be cut.
fn select_reset_type(action: PowerAction, allowed: Option<&[String]>) -> Option<&'static str> {
    let is_allowed = |kind: &str| allowed.is_none_or(|allowed| allowed.iter().any(|value| value == kind));
    let first = |kinds: &[&'static str]| kinds.iter().copied().find(|kind| is_allowed(kind));
    match action {
        PowerAction::On => first(&["On", "ForceOn", "PushPowerButton"]),
        PowerAction::Off => first(&["ForceOff"]),
        PowerAction::Cycle if is_allowed("PowerCycle") || is_allowed("ForceOff") => first(&["PowerCycle"]),
        PowerAction::Cycle => first(&["ForceRestart"]),
    }
}

fn parse_power_state(system: &Value) -> PowerState {
    match system["PowerState"].as_str() {
        Some("On") => PowerState::On,
        Some("Off") => PowerState::Off,
        Some(other) => PowerState::Other(pitstop_domain::base::text::sanitize(other)),
        None => PowerState::Other("not reported".to_owned()),
    }
}

struct RedfishClient<'a> {
    machine: Machine<'a>,
    ca: Option<&'a Path>,
    fingerprint: Option<&'a str>,
    /// The path of the configured system resource.
    system: Option<&'a str>,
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
    fn etag(&self) -> Option<&str> {
        let header = self.headers.get(header::ETAG).and_then(|value| value.to_str().ok());
        header.or_else(|| self.body["@odata.etag"].as_str())
    }

    fn redirect_path(&self) -> Option<String> {
        if !matches!(self.status.as_u16(), 301 | 302 | 307 | 308) {
            return None;
        }
        let location = self.headers.get(header::LOCATION)?.to_str().ok()?;
        redfish_path(location).map(str::to_owned)
    }
}

/// Extracts the path from a `Location` value, discarding any host. Returns `None` for paths outside
/// `/redfish/`.
fn redfish_path(location: &str) -> Option<&str> {
    let path = match location.split_once("://") {
        Some((_, rest)) => &rest[rest.find('/')?..],
        None => location,
    };
    path.starts_with("/redfish/").then_some(path)
}

fn format_authority(host: &str, port: u16) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    if port == 443 { host } else { format!("{host}:{port}") }
}

impl<'a> RedfishClient<'a> {
    async fn connect(machine: Machine<'a>, options: &'a RedfishOptions) -> Result<Self> {
        let bmc = machine.bmc;
        let password = machine.read_password().await?;
        let RedfishOptions { ca, fingerprint, system, session } = options;
        let ca = ca.as_deref();
        let fingerprint = fingerprint.as_deref();
        let system = system.as_deref();
        let basic = Zeroizing::new(format!("{}:{}", bmc.user, password.as_str()));
        let basic = Zeroizing::new(format!("Basic {}", BASE64.encode(basic.as_bytes())));
        let mut client =
            Self { machine, ca, fingerprint, system, credentials: ("authorization", basic), session: None };
        if *session {
            client.log_in(&password).await?;
        }
        Ok(client)
    }

    /// Creates a session and uses its token instead of the password from then on.
    async fn log_in(&mut self, password: &str) -> Result<()> {
        self.credentials = ("x-pitstop-none", Zeroizing::new(String::new()));
        let login = json!({"UserName": self.machine.bmc.user, "Password": password});
        let response = self.send("log in to", Method::POST, SESSIONS_PATH, Some(&login)).await?;
        let text = |name: &str| response.headers.get(name).and_then(|value| value.to_str().ok());
        let Some(token) = text("x-auth-token") else {
            return Err(self.error(FailureKind::Unexpected, "log in to", "no session token returned"));
        };
        self.credentials = ("x-auth-token", Zeroizing::new(token.to_owned()));
        let path = text("location").and_then(redfish_path).or_else(|| response.body["@odata.id"].as_str());
        self.session = path.map(str::to_owned);
        Ok(())
    }

    /// Deletes the session, if any. Errors are ignored because sessions expire after a few minutes.
    async fn close(mut self) {
        if let Some(session) = self.session.take() {
            let _ = self.send("log out of", Method::DELETE, &session, None).await;
        }
    }

    /// Fetches the configured system, or the only one, and returns it with its path.
    async fn fetch_system(&self) -> Result<(String, RedfishResponse)> {
        const OP: &str = "read the power state from";

        let path = if let Some(path) = self.system {
            path.to_owned()
        } else {
            let list = self.send(OP, Method::GET, SYSTEMS_PATH, None).await?.body;
            let members = list["Members"].as_array().map(Vec::as_slice).unwrap_or_default();
            match members {
                [only] => only["@odata.id"].as_str().unwrap_or_default().to_owned(),
                [] => return Err(self.error(FailureKind::Unexpected, OP, "no systems found")),
                many => {
                    let message =
                        format!("found {} systems, but none is selected in the configuration", many.len());
                    let error = self.error(FailureKind::Local, OP, &message);
                    return Err(error.hint("set system = \"/redfish/v1/Systems/…\""));
                }
            }
        };

        // The path may come from the BMC and must not point to another host.
        if !path.starts_with("/redfish/") {
            return Err(self.error(FailureKind::Unexpected, OP, "invalid system path"));
        }

        let system = self.send(OP, Method::GET, &path, None).await?;
        Ok((path, system))
    }

    /// Changes a resource that was read with `etag`. A BMC may require that in `If-Match`, and some reject their
    /// own. The patch does not depend on what was read, so it is then safe without the condition.
    async fn patch(
        &self,
        op: &'static str,
        path: &str,
        etag: Option<&str>,
        body: &Value,
    ) -> Result<RedfishResponse> {
        match self.send_if(op, Method::PATCH, path, Some(body), etag).await {
            Err(error) if error.code == Some(412) && etag.is_some() => {
                self.send(op, Method::PATCH, path, Some(body)).await
            }
            result => result,
        }
    }

    async fn reset(&self, power_action: PowerAction) -> Result<bool> {
        const OP: &str = "send a power command to";
        let (path, system) = self.fetch_system().await?;
        let action = &system.body["Actions"]["#ComputerSystem.Reset"];
        let allowed = self.allowed_reset_types(action).await;
        let Some(kind) = select_reset_type(power_action, allowed.as_deref()) else { return Ok(false) };
        let target = action["target"].as_str().filter(|target| target.starts_with("/redfish/"));
        let target = target.map_or_else(|| format!("{path}/Actions/ComputerSystem.Reset"), str::to_owned);
        match self.send(OP, Method::POST, &target, Some(&json!({"ResetType": kind}))).await {
            Ok(_) => Ok(true),
            // The BMC did not list its reset types, so treat a 400 as unsupported.
            Err(error) if error.code == Some(400) && allowed.is_none() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the allowed reset types, from the action itself or from the `ActionInfo` resource that it
    /// references.
    async fn allowed_reset_types(&self, action: &Value) -> Option<Vec<String>> {
        let to_strings = |values: &Value| -> Option<Vec<String>> {
            Some(values.as_array()?.iter().filter_map(Value::as_str).map(str::to_owned).collect())
        };
        if let Some(values) =
            to_strings(&action["ResetType@Redfish.AllowableValues"]).filter(|values| !values.is_empty())
        {
            return Some(values);
        }
        let path = action["@Redfish.ActionInfo"].as_str().filter(|path| path.starts_with("/redfish/"))?;
        let action_info = self.send("read the power state from", Method::GET, path, None).await.ok()?.body;
        let parameters = action_info["Parameters"].as_array()?;
        to_strings(&parameters.iter().find(|parameter| parameter["Name"] == "ResetType")?["AllowableValues"])
    }

    fn error(&self, kind: FailureKind, op: &'static str, reason: &str) -> Error {
        self.machine.error(kind, op, reason)
    }

    async fn send(
        &self,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<RedfishResponse> {
        self.send_if(op, method, path, body, None).await
    }

    /// Sends a request and follows redirects, which many BMCs use to add a trailing slash. Redirects never
    /// leave the host.
    async fn send_if(
        &self,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
        etag: Option<&str>,
    ) -> Result<RedfishResponse> {
        let mut path = path.to_owned();
        for _ in 0..=MAX_REDIRECTS {
            let exchange = self.send_once(op, method.clone(), &path, body, etag);
            let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
            let response =
                response.map_err(|_| self.error(FailureKind::Timeout, op, "request timed out"))??;
            let bmc = &self.machine.bmc.host;
            let request = format!("{method} {path}");
            let kind = body.and_then(|body| body["ResetType"].as_str());
            let status = response.status.as_u16();
            tracing::info!(node = %self.machine.node, bmc, request, kind, status, "redfish");

            match response.redirect_path() {
                Some(location) if location != path => path = location,
                _ => return self.check_status(op, response),
            }
        }
        Err(self.error(FailureKind::Unexpected, op, "too many redirects"))
    }

    fn check_status(&self, op: &'static str, response: RedfishResponse) -> Result<RedfishResponse> {
        match response.status {
            status if status.is_success() => Ok(response),
            StatusCode::UNAUTHORIZED => Err(self.machine.authentication_error()),
            StatusCode::FORBIDDEN => {
                let message = format!("permission denied for user {}", self.machine.bmc.user);
                Err(self.error(FailureKind::Forbidden, op, &message))
            }
            status => {
                let detail = response.body["error"]["@Message.ExtendedInfo"][0]["Message"]
                    .as_str()
                    .or_else(|| response.body["error"]["message"].as_str())
                    .unwrap_or("no reason given");
                let message = format!("{}: {detail}", status.as_u16());
                Err(self.error(FailureKind::Refused, op, &message).with_code(status.as_u16()))
            }
        }
    }

    async fn send_once(
        &self,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
        etag: Option<&str>,
    ) -> Result<RedfishResponse> {
        let bmc = self.machine.bmc;
        let config = tls::client_config(self.ca, self.fingerprint, &self.machine.label())?;
        let unreachable =
            |error: &dyn std::fmt::Display| self.error(FailureKind::Unreachable, op, &error.to_string());
        let port = bmc.port.unwrap_or(443);
        let stream =
            TcpStream::connect((bmc.host.as_str(), port)).await.map_err(|error| unreachable(&error))?;
        let name = ServerName::try_from(bmc.host.clone()).map_err(|error| unreachable(&error))?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| {
            self.error(FailureKind::Identity, op, &format!("certificate mismatch or TLS failure: {error}"))
        })?;

        let text = Zeroizing::new(body.map(Value::to_string).unwrap_or_default());
        let (header_name, value) = &self.credentials;
        let mut value = http::HeaderValue::from_str(value)
            .map_err(|_| self.error(FailureKind::Local, op, "the password contains invalid characters"))?;
        value.set_sensitive(true);

        let mut request = Request::builder();
        if let Some(etag) = etag {
            request = request.header(header::IF_MATCH, etag);
        }
        let request = request
            .method(method)
            .uri(path)
            .header(header::HOST, format_authority(&bmc.host, port))
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json")
            .header("odata-version", "4.0")
            .header(*header_name, value)
            .body(Bytes::copy_from_slice(text.as_bytes()))
            .map_err(|error| self.error(FailureKind::Unexpected, op, &error.to_string()))?;

        let response = send(Box::new(stream), request).await.map_err(|error| unreachable(&error))?;
        let (parts, body) = response.into_parts();
        let body = body.read(MAX_BODY_BYTES).await.map_err(|error| unreachable(&error))?;
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        Ok(RedfishResponse { status: parts.status, headers: parts.headers, body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_reset_types_that_cut_power() {
        let select = |action, allowed: &[&str]| {
            let allowed: Vec<String> = allowed.iter().map(|kind| (*kind).to_owned()).collect();
            select_reset_type(action, Some(&allowed))
        };
        assert_eq!(
            select(PowerAction::Cycle, &["On", "ForceOff", "ForceRestart", "PowerCycle"]),
            Some("PowerCycle")
        );

        // The cycle is emulated by powering off and on.
        assert_eq!(select(PowerAction::Cycle, &["On", "ForceOff", "ForceRestart"]), None);
        assert_eq!(select(PowerAction::Cycle, &["On", "ForceRestart"]), Some("ForceRestart"));
        assert_eq!(select(PowerAction::On, &["PushPowerButton", "ForceOff"]), Some("PushPowerButton"));
        assert_eq!(select(PowerAction::Off, &["GracefulShutdown"]), None);
        assert_eq!(
            [PowerAction::On, PowerAction::Off, PowerAction::Cycle]
                .map(|action| select_reset_type(action, None)),
            [Some("On"), Some("ForceOff"), Some("PowerCycle")]
        );
    }

    #[test]
    fn redirects_stay_on_the_host() {
        assert_eq!(redfish_path("/redfish/v1/Systems/"), Some("/redfish/v1/Systems/"));
        assert_eq!(redfish_path("https://elsewhere.example.org/redfish/v1/"), Some("/redfish/v1/"));
        assert_eq!(redfish_path("https://elsewhere.example.org"), None);
        assert_eq!(redfish_path("/login.html"), None);
        assert_eq!(format_authority("fd00::5", 443), "[fd00::5]");
        assert_eq!(format_authority("bmc-1", 8443), "bmc-1:8443");
    }
}
