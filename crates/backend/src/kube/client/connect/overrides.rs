//! kubectl-compatible flags that override kubeconfig entries.

use super::files::SelectedContext;
use ::kube::config::AuthInfo;

/// Flags that override the kubeconfig's settings for a single cluster.
#[derive(Clone, Default, PartialEq, Eq, clap::Args)]
pub struct KubeconfigOverrides {
    /// Address of the API server
    #[arg(short, long, global = true, value_name = "URL")]
    pub server: Option<String>,
    /// Bearer token for the API server
    #[arg(long, global = true, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Path to the API server's CA certificate
    #[arg(long, global = true, value_name = "FILE")]
    pub certificate_authority: Option<String>,
    /// Server name to verify the API server's certificate against
    #[arg(long, global = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// Skip verifying the API server's certificate, exposing the credentials to any responder
    #[arg(long, global = true)]
    pub insecure_skip_tls_verify: bool,
}

impl std::fmt::Debug for KubeconfigOverrides {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the token, which is a secret.
        f.debug_struct("Entries").field("server", &self.server).finish_non_exhaustive()
    }
}

impl KubeconfigOverrides {
    /// Applies the flags to the selected cluster and user.
    pub(super) fn apply(&self, selection: &mut SelectedContext) {
        let cluster = &mut selection.cluster;
        let set = |entry: &mut Option<String>, flag: &Option<String>| {
            if let Some(value) = flag.clone().filter(|value| !value.is_empty()) {
                *entry = Some(value);
                return true;
            }
            false
        };

        set(&mut cluster.server, &self.server);
        set(&mut cluster.tls_server_name, &self.tls_server_name);
        if set(&mut cluster.certificate_authority, &self.certificate_authority)
            || self.insecure_skip_tls_verify
        {
            cluster.certificate_authority_data = None;
        }

        if self.insecure_skip_tls_verify {
            cluster.insecure_skip_tls_verify = Some(true);
            cluster.certificate_authority = None;
        }
        if let Some(token) = self.token.as_ref().filter(|token| !token.is_empty()) {
            selection.user = AuthInfo { token: Some(token.clone().into()), ..AuthInfo::default() };
        }
    }
}
