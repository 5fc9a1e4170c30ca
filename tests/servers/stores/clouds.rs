//! Tests the real binary with object stores that are configured through the environment: S3, GCS, Azure and
//! stores behind a proxy.

use super::blobs::{AZURE_STORAGE_NAME, MockBlobStore};
use super::proxy::{Proxy, start_tls_terminator};
use super::server::{BUCKET, KEY_ID, SECRET, serve};
use pitstop_testkit::served::ServedCluster;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

const AZURE_KEY: &str = "cGxhbnRlZC1henVyZS1rZXk=";

/// Runs `pitstop snapshot --to` with extra environment variables. Also returns stdout and stderr as one
/// string.
fn run_snapshot(served: &ServedCluster, to: &str, environment: &[(&str, &str)]) -> (Output, String) {
    let mut command = served.command();
    command.args(["snapshot", "--to", to]).envs(environment.iter().copied());
    let output = command.output().expect("pitstop runs");
    let printed = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    (output, printed)
}

/// Lists the objects in a bucket of the file-backed S3 server.
fn list_objects(root: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(root.join(BUCKET).join("etcd")).expect("the prefix");
    let names = entries.map(|entry| entry.expect("entry").file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names.filter(|name| !name.starts_with('.')).collect();
    names.sort();
    names
}

/// Returns whether the store holds a snapshot of at least two parts and its sidecar.
fn has_complete_upload(blobs: &MockBlobStore) -> bool {
    let sizes: Vec<usize> = blobs.blobs().values().map(|blob| blob.len()).collect();
    sizes.len() == 2 && sizes[0] > 8 * 1024 * 1024
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_multipart_upload_succeeds_and_bad_credentials_are_reported() {
    let served = ServedCluster::start("default");
    let blobs = MockBlobStore::default();
    let store = blobs.serve().await;
    let key_file = served.home().join("account.json");
    let text = serde_json::json!({
        "gcs_base_url": store, "disable_oauth": true, "client_email": "a", "private_key": "", "private_key_id": "",
    });
    std::fs::write(&key_file, text.to_string()).expect("write");
    let to = format!("gs://{BUCKET}/etcd");
    let environment = [("GOOGLE_SERVICE_ACCOUNT", key_file.to_str().expect("text"))];
    let (output, printed) = run_snapshot(&served, &to, &environment);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(printed.contains(" and verified") && has_complete_upload(&blobs), "{printed}");

    std::fs::write(&key_file, "{\"private_key\": \"planted-key\"").expect("write");
    let (output, printed) = run_snapshot(&served, &to, &environment);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("incomplete credentials"), "{printed}");
    assert!(
        printed.contains("GOOGLE_APPLICATION_CREDENTIALS") && !printed.contains("planted-key"),
        "{printed}"
    );
}

/// Installs a stub program that prints `text` if called with `args` and fails otherwise. Returns a `PATH`
/// that contains it.
fn install_stub(served: &ServedCluster, name: &str, args: &str, text: &str) -> String {
    let dir = served.home().join("bin");
    std::fs::create_dir_all(&dir).expect("dir");
    let script = format!(
        "#!/bin/sh\n[ \"$*\" = '{args}' ] || {{ echo \"not asked so: $*\" >&2; exit 2; }}\necho '{text}'\n"
    );
    std::fs::write(dir.join(name), script).expect("write");
    std::fs::set_permissions(dir.join(name), std::fs::Permissions::from_mode(0o755)).expect("mode");
    format!("{}:/usr/bin:/bin", dir.display())
}

#[tokio::test(flavor = "multi_thread")]
async fn aws_sso_and_role_profiles_use_aws_cli() {
    let served = ServedCluster::start("default");
    let root = served.home().join("s3");
    let store = serve(&root).await;
    let to = format!("s3://{BUCKET}/etcd");
    std::fs::create_dir_all(served.home().join(".aws")).expect("dir");

    let config = "[profile sso]\nsso_session = work\nsso_account_id = 1\nsso_role_name = backup\n\
                  [profile role]\nrole_arn = arn:aws:iam::1:role/backup\nsource_profile = sso\n";
    std::fs::write(served.home().join(".aws/config"), config).expect("write");

    let printed =
        format!("{{\"Version\": 1, \"AccessKeyId\": \"{KEY_ID}\", \"SecretAccessKey\": \"{SECRET}\"}}");
    for (profile, expected_objects) in [("sso", 2), ("role", 4)] {
        let text = format!("configure export-credentials --format process --profile {profile}");
        let path = install_stub(&served, "aws", &text, &printed);
        let environment = [("AWS_PROFILE", profile), ("AWS_ENDPOINT_URL", &store), ("PATH", &path)];
        let (output, text) = run_snapshot(&served, &to, &environment);
        assert_eq!(output.status.code(), Some(0), "{text}");
        assert_eq!(list_objects(&root).len(), expected_objects);
    }

    let (output, text) = run_snapshot(
        &served,
        &to,
        &[("AWS_PROFILE", "sso"), ("AWS_ENDPOINT_URL", &store), ("PATH", "/none")],
    );
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("could not run aws"), "{text}");

    // With instance metadata disabled, no instance role is looked up.
    let none = [("AWS_ENDPOINT_URL", store.as_str()), ("AWS_EC2_METADATA_DISABLED", "true")];
    let (_, text) = run_snapshot(&served, &to, &none);
    assert!(text.contains("none found, and this machine has no AWS IAM role"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_federated_credentials_use_gcloud() {
    let served = ServedCluster::start("default");
    let blobs = MockBlobStore::default();
    let store = blobs.serve().await;
    let login = served.home().join("login.json");
    std::fs::write(&login, "{\"type\": \"external_account\"}").expect("write");

    let path =
        install_stub(&served, "gcloud", "auth application-default print-access-token", "planted-token");
    let environment = [
        ("GOOGLE_APPLICATION_CREDENTIALS", login.to_str().expect("text")),
        ("GOOGLE_BASE_URL", &store),
        ("GOOGLE_ALLOW_HTTP", "true"),
        ("PATH", &path),
    ];

    let (output, printed) = run_snapshot(&served, &format!("gs://{BUCKET}/etcd"), &environment);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(has_complete_upload(&blobs) && !printed.contains("planted-token"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_azure_cli_environment_variables() {
    let served = ServedCluster::start("default");
    let azure = MockBlobStore::default();
    let endpoint = format!("{}/{AZURE_STORAGE_NAME}", azure.serve().await);
    let connection =
        format!("AccountName={AZURE_STORAGE_NAME};AccountKey={AZURE_KEY};BlobEndpoint={endpoint}");
    let separate_vars = [
        ("AZURE_STORAGE_ACCOUNT", AZURE_STORAGE_NAME),
        ("AZURE_STORAGE_KEY", AZURE_KEY),
        ("AZURE_STORAGE_SERVICE_ENDPOINT", &endpoint),
    ];

    for (count, environment) in
        [(2, &separate_vars[..]), (4, &[("AZURE_STORAGE_CONNECTION_STRING", connection.as_str())][..])]
    {
        let environment = [environment, &[("AZURE_ALLOW_HTTP", "true")]].concat();
        let (output, printed) = run_snapshot(&served, &format!("az://{BUCKET}/etcd"), &environment);
        assert_eq!(output.status.code(), Some(0), "{printed}");
        assert_eq!(azure.blobs().len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_block_upload_succeeds_and_wrong_key_is_reported() {
    let served = ServedCluster::start("default");
    let azure = MockBlobStore::default();
    let endpoint = format!("{}/{AZURE_STORAGE_NAME}", azure.serve().await);
    let environment = [
        ("AZURE_STORAGE_ACCOUNT_NAME", AZURE_STORAGE_NAME),
        ("AZURE_STORAGE_ACCOUNT_KEY", AZURE_KEY),
        ("AZURE_STORAGE_ENDPOINT", &endpoint),
        ("AZURE_ALLOW_HTTP", "true"),
    ];
    let to = format!("az://{BUCKET}/etcd");
    let (output, printed) = run_snapshot(&served, &to, &environment);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(printed.contains(" and verified"), "{printed}");
    assert!(has_complete_upload(&azure));

    azure.reject_credentials();
    let (output, printed) = run_snapshot(&served, &to, &environment);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("object storage rejected the credentials (AuthenticationFailed)"), "{printed}");
    assert!(
        printed.contains("check AZURE_STORAGE_ACCOUNT_NAME") && !printed.contains("cGxhbnRlZ"),
        "{printed}"
    );
    assert_eq!(azure.blobs().len(), 2, "nothing was uploaded");
    let (_, printed) = run_snapshot(&served, &to, &[]);
    assert!(printed.contains("incomplete credentials"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_honor_proxy_environment_variables() {
    let served = ServedCluster::start("default");
    let root = served.home().join("s3");
    let store = serve(&root).await;
    let to = format!("s3://{BUCKET}/etcd");
    let keys = [("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    let snapshot_with = |extra: &[(&'static str, &str)]| {
        let extra: Vec<_> =
            keys.iter().chain(extra).map(|(name, value)| (*name, (*value).to_owned())).collect();
        let extra: Vec<(&str, &str)> = extra.iter().map(|(name, value)| (*name, value.as_str())).collect();
        run_snapshot(&served, &to, &extra)
    };

    // Only the proxy can resolve `store.test`.
    let proxy = Proxy::start(&store, Some("ann:planted word")).await;
    let address = format!("http://ann:planted%20word@{}", proxy.address);
    let (output, printed) =
        snapshot_with(&[("HTTP_PROXY", &address), ("AWS_ENDPOINT_URL", "http://store.test:9000")]);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(
        proxy.request_lines().iter().all(|line| line.contains(" http://store.test:9000/")),
        "{:?}",
        proxy.request_lines()
    );
    assert_eq!(list_objects(&root).len(), 2);

    let (secure, authority) = start_tls_terminator(&store, "store.test").await;
    let ca = served.home().join("store-ca.pem");
    std::fs::write(&ca, authority).expect("write");
    let ca = ca.display().to_string();
    let proxy = Proxy::start(&secure, Some("ann:planted word")).await;
    let address = format!("ann:planted%20word@{}", proxy.address);
    let https = [("AWS_ENDPOINT_URL", "https://store.test"), ("AWS_CA_BUNDLE", ca.as_str())];
    let (output, printed) = snapshot_with(&[&https[..], &[("HTTPS_PROXY", &address)]].concat());
    assert_eq!(output.status.code(), Some(0), "{printed}");
    let requests = proxy.request_lines();
    assert!(
        !requests.is_empty() && requests.iter().all(|line| line == "CONNECT store.test:443 HTTP/1.1"),
        "{requests:?}"
    );
    assert_eq!(list_objects(&root).len(), 4);

    let wrong = format!("http://ann:planted-wrong@{}", proxy.address);
    let (output, printed) = snapshot_with(&[&https[..], &[("https_proxy", &wrong)]].concat());
    assert_eq!(output.status.code(), Some(1), "{printed}");
    let expected = format!("proxy {}: tunnel error: proxy authorization required", proxy.address);
    assert!(printed.contains(&expected) && !printed.contains("planted-wrong"), "{printed}");
    assert_eq!(list_objects(&root).len(), 4);
}
