//! Tracks the routes to the API: the kubeconfig's server and the other API servers that the cluster lists.
//!
//! Failover happens when the preferred endpoint cannot be reached. Another endpoint's certificate must be
//! signed by the same CA and be valid for the original server's name, or for `kubernetes` if the original is
//! an IP address.

use super::address::ClusterAddress;
use super::connect::{AuthenticatedClient, ClientFactory, CredentialOrigin, build_client};
use super::hedge::AttemptVia;
use super::request::ApiRequest;
use super::shapes::Slice;
use super::transport::timed;
use crate::dial::joined;
use crate::kube::Cluster;
use crate::{Error, Result};
use ::kube::{Client, Config};
use futures::future::join_all;
use parking_lot::RwLock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const REACHABILITY_TTL: Duration = Duration::from_secs(5);
/// The minimum interval between reloads of rejected credentials.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const READYZ_TIMEOUT: Duration = Duration::from_secs(4);

/// An API server endpoint and its client.
pub(in crate::kube) struct Route {
    address: String,
    /// The configuration for building clients, or `None` if the client was supplied and cannot be rebuilt.
    config: Option<Config>,
    origin: Option<Arc<CredentialOrigin>>,
    slot: tokio::sync::Mutex<ClientSlot>,
}

#[derive(Default)]
struct ClientSlot {
    current: Option<AuthenticatedClient>,
    /// The number of times the client was rebuilt after its credentials were rejected.
    generation: u64,
    last_renewal: Option<Instant>,
}

impl From<AuthenticatedClient> for ClientSlot {
    fn from(authenticated: AuthenticatedClient) -> Self {
        Self { current: Some(authenticated), ..Self::default() }
    }
}

impl Route {
    /// Creates a route whose clients come from `connect` instead of a kubeconfig.
    pub(in crate::kube) fn from_factory(connect: Arc<dyn Fn() -> Client + Send + Sync>) -> Self {
        let client = connect();
        let created_at = Instant::now();
        let factory: ClientFactory = Arc::new(move || Ok(connect()));
        let slot =
            ClientSlot::from(AuthenticatedClient { client, factory, expires_at: None, created_at }).into();
        Self { address: "the API server".into(), config: None, origin: None, slot }
    }

    /// Creates the route to the kubeconfig's server.
    pub(super) fn primary(
        config: Config,
        authenticated: AuthenticatedClient,
        origin: CredentialOrigin,
    ) -> Self {
        let address = host_port(&config.cluster_url);
        let slot = ClientSlot::from(authenticated).into();
        Self { address, config: Some(config), origin: Some(Arc::new(origin)), slot }
    }

    /// Returns the endpoint as `host:port`.
    pub(in crate::kube) fn address(&self) -> &str {
        &self.address
    }

    pub(in crate::kube) fn cluster_address(&self) -> ClusterAddress {
        match &self.config {
            Some(config) => ClusterAddress::of(config),
            None => ClusterAddress {
                authority: self.address.clone(),
                route: self.address.clone(),
                is_direct: false,
            },
        }
    }

    /// Returns the `host:port` of the proxy for this route, if any.
    pub(in crate::kube) fn proxy(&self) -> Option<String> {
        self.config.as_ref()?.proxy_url.as_ref().map(host_port)
    }

    /// Returns whether to request compressed responses. The kubeconfig can disable that, and an in-memory
    /// client has no use for it.
    pub(super) fn allows_compression(&self) -> bool {
        self.config.as_ref().is_some_and(|config| !config.disable_compression)
    }

    /// Sleeps for `duration`, not counting the time during which credentials are being renewed.
    pub(super) async fn sleep_outside_logins(&self, duration: Duration) {
        match &self.origin {
            Some(origin) => origin.logins.sleep_outside(duration).await,
            None => tokio::time::sleep(duration).await,
        }
    }

    /// Returns the client and its generation, building it on first use or when its credentials are about to
    /// expire.
    pub(in crate::kube) async fn client(&self) -> Result<(Client, u64)> {
        let mut slot = self.slot.lock().await;
        let threshold = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(10);
        if let Some(current) = &slot.current
            && current.expires_at.is_none_or(|expiry| expiry > threshold)
        {
            return Ok((current.client.clone(), slot.generation));
        }

        let config = self
            .config
            .clone()
            .ok_or_else(|| Error::local("connect", "", "the client cannot be recreated"))?;
        let _login = self.origin.as_ref().map(|origin| origin.logins.begin());
        let client = slot.current.insert(build_client(config, None).await?).client.clone();
        Ok((client, slot.generation))
    }

    /// Builds a client with the same credentials and its own connection pool.
    pub(super) async fn fresh_client(&self) -> Option<Client> {
        let connect = self.slot.lock().await.current.as_ref()?.factory.clone();
        crate::entropy::blocking(move || connect()).await.ok()?.ok()
    }

    /// Returns a client with reloaded credentials, after the client of the given generation received a 401.
    ///
    /// Reloads the kubeconfig's user, token and certificate files, and plugin. Returns `None` if that was
    /// tried within `RENEWAL_INTERVAL` or the client cannot be rebuilt.
    pub(super) async fn renew_credentials(&self, generation: u64) -> Result<Option<Client>> {
        let mut slot = self.slot.lock().await;
        if slot.generation != generation {
            return Ok(slot.current.as_ref().map(|authenticated| authenticated.client.clone()));
        }
        let (Some(mut config), Some(origin)) = (self.config.clone(), &self.origin) else { return Ok(None) };
        if slot.last_renewal.is_some_and(|time| time.elapsed() < RENEWAL_INTERVAL) {
            return Ok(None);
        }

        let _login = origin.logins.begin();
        if let Some(user) = origin.reload_user() {
            config.auth_info = user;
        }

        let created_at = slot.current.as_ref().map(|authenticated| authenticated.created_at);
        let renewed = build_client(config, created_at).await;
        slot.last_renewal = Some(Instant::now());

        let client = slot.current.insert(renewed?).client.clone();
        tracing::info!(server = self.address(), "credentials rejected; reloading");
        slot.generation += 1;
        Ok(Some(client))
    }
}

/// All routes to a cluster, starting with the kubeconfig's server.
pub(in crate::kube) struct Routes {
    state: RwLock<RouteState>,
    restarts: watch::Sender<u64>,
}

struct RouteState {
    all: Vec<Arc<Route>>,
    preferred: Arc<Route>,
    /// The result of the last probe: its time, and the non-preferred routes that accepted a connection.
    reachable: Option<(Instant, Vec<Arc<Route>>)>,
    /// The warning about the last endpoint that accepted a request but did not respond.
    stall_warning: Option<String>,
    /// Whether the cluster has listed the alternate routes. Otherwise they come from an earlier process, and
    /// may be outdated.
    is_listed: bool,
}

impl Routes {
    pub(in crate::kube) fn new(primary: Route) -> Self {
        let primary = Arc::new(primary);
        Self::with_preferred(vec![primary.clone()], primary)
    }

    /// Creates a set that shares the routes of `other` but tracks its own preference from now on.
    pub(in crate::kube) fn fork(other: &Self) -> Self {
        let state = other.state.read();
        let fork = Self::with_preferred(state.all.clone(), state.preferred.clone());
        fork.state.write().is_listed = state.is_listed;
        fork
    }

    fn with_preferred(all: Vec<Arc<Route>>, preferred: Arc<Route>) -> Self {
        let state = RouteState { all, preferred, reachable: None, stall_warning: None, is_listed: false };
        Self { state: state.into(), restarts: watch::Sender::default() }
    }

    /// Subscribes to the restart counter. Watches reconnect whenever it changes.
    pub(super) fn subscribe_restarts(&self) -> watch::Receiver<u64> {
        self.restarts.subscribe()
    }

    /// Returns the number of times the watches were restarted.
    pub(in crate::kube) fn restart_count(&self) -> u64 {
        *self.restarts.borrow()
    }

    /// Signals all watches to reconnect.
    pub(in crate::kube) fn restart_watches(&self) {
        self.restarts.send_modify(|count| *count += 1);
    }

    /// Switches to the connection that responded after `stalled` did not, and restarts the watches, which may
    /// be stalled too.
    ///
    /// `restart_count` is the counter's value when the request was sent, so concurrent requests switch only
    /// once.
    pub(super) async fn switch_from_stalled(
        &self,
        stalled: &Arc<Route>,
        via: AttemptVia,
        restart_count: u64,
    ) {
        if self.restart_count() != restart_count {
            return;
        }

        match via {
            AttemptVia::Original => {}
            AttemptVia::Alternate(route) => self.prefer(&route),
            AttemptVia::NewConnection(client) => {
                if let Some(authenticated) = &mut stalled.slot.lock().await.current {
                    authenticated.client = client;
                }
            }
        }

        // The other routes lead directly to one API server each.
        let is_from_kubeconfig =
            self.state.read().all.first().is_some_and(|first| Arc::ptr_eq(first, stalled));
        let advice = if is_from_kubeconfig {
            "If it is a load balancer, make it check /readyz, not just the port"
        } else {
            "If this continues, check that API server and its etcd member"
        };

        let address = stalled.address();
        let warning =
            format!("{address} accepted a request but did not respond; another attempt succeeded. {advice}");
        tracing::warn!("{warning}");
        self.state.write().stall_warning = Some(warning);
        self.restart_watches();
    }

    /// Returns the warning about the last stalled endpoint, if any.
    pub(in crate::kube) fn stall_warning(&self) -> Option<String> {
        self.state.read().stall_warning.clone()
    }

    /// Returns all routes, starting with the preferred one.
    pub(super) fn by_preference(&self) -> Vec<Arc<Route>> {
        let state = self.state.read();
        let others = state.all.iter().filter(|route| !Arc::ptr_eq(route, &state.preferred));
        std::iter::once(&state.preferred).chain(others).cloned().collect()
    }

    /// Returns the preferred route.
    pub(in crate::kube) fn current(&self) -> Arc<Route> {
        self.state.read().preferred.clone()
    }

    /// Makes `route` the preferred route.
    pub(in crate::kube) fn prefer(&self, route: &Arc<Route>) {
        let mut state = self.state.write();
        if !Arc::ptr_eq(&state.preferred, route) && state.all.iter().any(|other| Arc::ptr_eq(other, route)) {
            let from = state.preferred.address();
            let to = route.address();
            tracing::info!(from, to, "switched to another API endpoint");
            state.preferred = route.clone();
            state.reachable = None;
        }
    }

    /// Returns the non-preferred routes that accept a TCP connection, cached for `REACHABILITY_TTL`.
    ///
    /// The routes are probed concurrently, so an unreachable network costs one second instead of a request
    /// timeout.
    pub(in crate::kube) async fn reachable(&self) -> Vec<Arc<Route>> {
        if let Some((time, cached)) = &self.state.read().reachable
            && time.elapsed() < REACHABILITY_TTL
        {
            return cached.clone();
        }
        let probes = self.by_preference().into_iter().skip(1).map(|route| async move {
            let connected = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(route.address())).await;
            matches!(connected, Ok(Ok(_))).then_some(route)
        });
        let reachable: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
        self.state.write().reachable = Some((Instant::now(), reachable.clone()));
        reachable
    }

    /// Returns the listed routes except the kubeconfig's server.
    fn alternates(&self) -> Vec<Arc<Route>> {
        let state = self.state.read();
        if state.is_listed { state.all[1..].to_vec() } else { Vec::new() }
    }

    /// Replaces the alternate routes with `addresses`. Existing routes keep their clients.
    fn set_alternates(&self, addresses: &[String]) {
        let mut state = self.state.write();
        let primary = state.all[0].clone();
        let Some(config) = primary.config.as_ref().filter(|config| supports_failover(config)) else { return };

        let mut all = vec![primary.clone()];
        for address in addresses.iter().filter(|address| **address != primary.address) {
            let existing = state.all.iter().find(|route| route.address == *address).cloned();
            all.extend(
                existing.or_else(|| alternate_route(config, address, primary.origin.clone()).map(Arc::new)),
            );
        }

        state.reachable = None;
        if !all.iter().any(|route| Arc::ptr_eq(route, &state.preferred)) {
            state.preferred = primary;
        }
        state.all = all;
    }
}

/// Returns whether failover to other endpoints is safe.
///
/// The server must be reached directly over HTTPS, since a URL path implies a proxy and plain HTTP a local
/// one. Certificates must be verified, or any address that the cluster lists would receive the credentials.
fn supports_failover(config: &Config) -> bool {
    config.proxy_url.is_none()
        && !config.accept_invalid_certs
        && config.cluster_url.scheme_str() == Some("https")
        && matches!(config.cluster_url.path(), "" | "/")
}

fn alternate_route(config: &Config, address: &str, origin: Option<Arc<CredentialOrigin>>) -> Option<Route> {
    let mut other = config.clone();
    other.cluster_url = format!("https://{address}").parse().ok()?;
    if other.tls_server_name.is_none() {
        let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = if host.parse::<IpAddr>().is_ok() { "kubernetes" } else { host };
        other.tls_server_name = Some(name.to_owned());
    }
    let slot = ClientSlot::default().into();
    Some(Route { address: address.to_owned(), config: Some(other), origin, slot })
}

/// Returns the `host:port` of a URL, using the scheme's default port if it has none.
pub(super) fn host_port(url: &http::Uri) -> String {
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("http") { 80 } else { 443 });
    format!("{}:{port}", url.host().unwrap_or_default())
}

impl Slice {
    fn addresses(&self) -> impl Iterator<Item = String> {
        let port = self.ports.iter().find_map(|port| port.port).unwrap_or(443);
        let addresses = self.endpoints.iter().flat_map(|endpoint| &endpoint.addresses);
        addresses.map(move |address| joined(address, port))
    }
}

/// An API server's address and its `/readyz` latency or error.
pub type ServerReadiness = (String, Result<Duration>);

impl Cluster {
    /// Returns a handle that sends its requests to the current endpoint through `wrap`, so that a test can
    /// observe them.
    #[doc(hidden)]
    pub async fn with_middleware(&self, wrap: Arc<dyn Fn(Client) -> Client + Send + Sync>) -> Option<Self> {
        let inner = &*self.inner;
        let current = inner.routes.current().slot.lock().await.current.clone()?;
        let connect = move || wrap((current.factory)().unwrap_or_else(|_| current.client.clone()));
        let routes = Routes::new(Route::from_factory(Arc::new(connect)));
        let inner = crate::kube::ClusterInner::new(
            routes,
            inner.identity.clone(),
            inner.request_timeout,
            inner.read_only,
        );
        Some(Self { inner, ..self.clone() })
    }

    /// Lists the API server addresses from the `default/kubernetes` EndpointSlices and registers them for
    /// failover.
    pub async fn discover_endpoints(&self) -> Result<Vec<String>> {
        let url = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices".into();
        let request = ApiRequest::get("read endpoints", "default/kubernetes", url)
            .query("labelSelector", "kubernetes.io/service-name=kubernetes");
        let slices: Vec<Slice> = self.fetch_items(&request).await?;
        let mut addresses: Vec<String> = slices.iter().flat_map(Slice::addresses).collect();
        addresses.sort();
        addresses.dedup();
        self.inner.routes.set_alternates(&addresses);
        self.inner.routes.state.write().is_listed = true;
        Ok(addresses)
    }

    /// Returns the kubeconfig's server as `host:port`.
    pub fn configured_server(&self) -> String {
        self.inner.routes.state.read().all[0].address.clone()
    }

    /// Returns how the kubeconfig's server is reached, unless the client was supplied.
    pub(in crate::kube) fn configured_route(&self) -> Option<Config> {
        self.inner.routes.state.read().all[0].config.clone()
    }

    /// Registers addresses from an earlier process for failover, until the cluster lists its own.
    pub fn seed_endpoints(&self, addresses: &[String]) {
        self.inner.routes.set_alternates(addresses);
    }

    /// Returns the other API servers that a later process can fail over to.
    pub async fn failover_addresses(&self) -> Vec<String> {
        let routes = &self.inner.routes;
        let is_listed = routes.state.read().is_listed;
        if !is_listed && routes.current().config.as_ref().is_some_and(supports_failover) {
            // Without the list, the nodes' addresses are used.
            let _ = self.discover_endpoints().await;
        }
        routes.alternates().iter().map(|route| route.address.clone()).collect()
    }

    /// Returns the API server addresses that the cluster lists, and the `/readyz` result of each.
    ///
    /// If none of them is directly reachable, as behind a load balancer, only the current server is probed.
    pub async fn probe_api_servers(&self) -> (Result<Vec<String>>, Result<Vec<ServerReadiness>>) {
        let listed = self.discover_endpoints().await;
        let ready = self.probe_endpoints(listed.as_deref().unwrap_or_default()).await;
        (listed, Ok(ready))
    }

    /// Fails if the kubeconfig's server gives no response at all.
    pub async fn probe_configured_server(&self) -> Result<()> {
        let primary = self.inner.routes.state.read().all[0].clone();
        // A load balancer may send one request to a server that has just failed.
        if has_responded(&self.probe_route(&primary).await.1) {
            return Ok(());
        }
        let (_, result) = self.probe_route(&primary).await;
        if has_responded(&result) { Ok(()) } else { result.map(drop) }
    }

    async fn probe_endpoints(&self, listed: &[String]) -> Vec<ServerReadiness> {
        let others = self.inner.routes.alternates();
        let mut results = join_all(others.iter().map(|route| self.probe_route(route))).await;
        if results.iter().any(|(_, result)| has_responded(result)) {
            // Include the kubeconfig's server if it is an API server rather than a load balancer.
            let primary = self.inner.routes.state.read().all[0].clone();
            if listed.contains(&primary.address) {
                results.insert(0, self.probe_route(&primary).await);
            }
            return results;
        }
        let request =
            ApiRequest::get("query /readyz", "", "/readyz".into()).with_fixed_timeout(READYZ_TIMEOUT);
        vec![(self.server(), timed(self.inner.execute(&request)).await)]
    }

    async fn probe_route(&self, route: &Arc<Route>) -> ServerReadiness {
        let request = ApiRequest::get("query /readyz on", route.address(), "/readyz".into())
            .with_fixed_timeout(READYZ_TIMEOUT);
        let result = timed(self.inner.execute_on(&request, route)).await;
        (route.address().to_owned(), result)
    }
}

fn has_responded(result: &Result<Duration>) -> bool {
    result.as_ref().map_or_else(|error| error.code.is_some(), |_| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes_to(url: &str) -> Routes {
        let config = Config::new(url.parse().unwrap());
        Routes::new(Route {
            address: host_port(&config.cluster_url),
            config: Some(config),
            origin: None,
            slot: ClientSlot::default().into(),
        })
    }

    fn addresses(routes: &Routes) -> Vec<String> {
        routes.by_preference().iter().map(|route| route.address.clone()).collect()
    }

    #[tokio::test]
    async fn only_the_kubeconfigs_server_can_be_a_load_balancer() {
        let routes = routes_to("https://10.0.0.1:6443");
        routes.set_alternates(&["10.0.0.2:6443".into()]);

        for (route, expected) in routes.by_preference().iter().zip([true, false]) {
            routes.switch_from_stalled(route, AttemptVia::Original, routes.restart_count()).await;
            assert_eq!(routes.stall_warning().unwrap().contains("load balancer"), expected);
        }
    }

    #[test]
    fn preferred_route_survives_rediscovery() {
        let routes = routes_to("https://10.0.0.1:6443");
        routes.set_alternates(&["10.0.0.1:6443".into(), "10.0.0.2:6443".into(), "10.0.0.3:6443".into()]);
        assert_eq!(addresses(&routes), ["10.0.0.1:6443", "10.0.0.2:6443", "10.0.0.3:6443"]);
        routes.prefer(&routes.by_preference()[2]);
        assert_eq!(addresses(&routes), ["10.0.0.3:6443", "10.0.0.1:6443", "10.0.0.2:6443"]);
        routes.set_alternates(&["10.0.0.2:6443".into(), "10.0.0.3:6443".into()]);
        assert_eq!(routes.current().address(), "10.0.0.3:6443");
        routes.set_alternates(&[]);
        assert_eq!(addresses(&routes), ["10.0.0.1:6443"]);
    }

    #[test]
    fn alternates_keep_tls_server_name() {
        let name = |url: &str| {
            let routes = routes_to(url);
            routes.set_alternates(&["10.0.0.9:6443".into()]);
            routes.state.read().all[1].config.as_ref().and_then(|config| config.tls_server_name.clone())
        };
        assert_eq!(name("https://api.example.org:6443").as_deref(), Some("api.example.org"));
        assert_eq!(name("https://[fd00::1]:6443").as_deref(), Some("kubernetes"));
    }

    #[test]
    fn pod_fails_over_from_service_address_with_its_service_account() {
        let mut config = Config::new("https://10.96.0.1".parse().unwrap());
        config.auth_info.token_file = Some("/var/run/secrets/kubernetes.io/serviceaccount/token".into());
        config.root_cert = Some(vec![b"cluster CA".to_vec()]);
        assert!(supports_failover(&config));
        let direct = alternate_route(&config, "192.0.2.2:6443", None).unwrap().config.unwrap();
        assert_eq!(direct.tls_server_name.as_deref(), Some("kubernetes"));
        assert_eq!(direct.auth_info.token_file, config.auth_info.token_file);
        assert_eq!(direct.root_cert, config.root_cert);
    }

    #[test]
    fn no_failover_through_proxy() {
        for url in ["http://127.0.0.1:8001", "https://rancher.example.org/k8s/clusters/c-1"] {
            let routes = routes_to(url);
            routes.set_alternates(&["10.0.0.9:6443".into()]);
            assert!(routes.alternates().is_empty(), "{url}");
        }
    }

    #[test]
    fn no_failover_without_certificate_verification() {
        let mut config = Config::new("https://10.0.0.1:6443".parse().unwrap());
        config.accept_invalid_certs = true;
        let address = host_port(&config.cluster_url);
        let routes = Routes::new(Route {
            address,
            config: Some(config),
            origin: None,
            slot: ClientSlot::default().into(),
        });
        routes.set_alternates(&["10.0.0.9:6443".into()]);
        assert!(routes.alternates().is_empty());
    }

    #[test]
    fn parses_endpoint_slice_addresses() {
        let slice: Slice = serde_json::from_value(serde_json::json!({
            "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["fd00::1"]}],
            "ports": [{"name": "https", "port": 6443}],
        }))
        .unwrap();
        assert_eq!(slice.addresses().collect::<Vec<_>>(), ["10.0.0.1:6443", "[fd00::1]:6443"]);
    }
}
