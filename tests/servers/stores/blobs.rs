//! A minimal mock of Azure Blob Storage and Google Cloud Storage, with blocks, block lists, multipart uploads
//! and blobs.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

/// The storage account name. Signatures are not verified, only their presence.
pub const AZURE_STORAGE_NAME: &str = "planted";

#[derive(Default)]
struct StoreState {
    blocks: BTreeMap<String, Bytes>,
    blobs: BTreeMap<String, Bytes>,
    rejects_all: bool,
}

/// An in-memory blob store. Clones share the same contents.
#[derive(Clone, Default)]
pub struct MockBlobStore(Arc<Mutex<StoreState>>);

impl MockBlobStore {
    /// Starts serving and returns the URL, `http://127.0.0.1:PORT`.
    pub async fn serve(&self) -> String {
        let router = Router::new()
            .fallback(handle_request)
            .layer(DefaultBodyLimit::disable())
            .with_state(self.clone());

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("address");
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let service = TowerToHyperService::new(router.clone());
                tokio::spawn(async move {
                    let server = Builder::new(TokioExecutor::new());
                    let _ = server.serve_connection(TokioIo::new(socket), service).await;
                });
            }
        });
        format!("http://{address}")
    }

    /// Rejects all further requests as unauthenticated.
    pub fn reject_credentials(&self) {
        self.0.lock().expect("lock").rejects_all = true;
    }

    /// Returns the stored blobs by path.
    pub fn blobs(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().expect("lock").blobs.clone()
    }
}

fn error_response(status: StatusCode, code: &str) -> Response {
    (status, format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>x</Message></Error>"))
        .into_response()
}

fn created_response() -> Response {
    let headers = [(header::ETAG, "\"1\""), (header::LAST_MODIFIED, "Fri, 20 Nov 2026 12:00:00 GMT")];
    (StatusCode::CREATED, headers).into_response()
}

/// Concatenates the listed blocks into a blob.
fn commit_block_list(state: &mut StoreState, path: String, list: &[u8]) -> Response {
    let list = String::from_utf8_lossy(list).into_owned();
    let mut blob = Vec::new();
    for item in list.split("<Uncommitted>").skip(1) {
        let id = item.split('<').next().unwrap_or_default();
        let Some(block) = state.blocks.remove(id) else {
            return error_response(StatusCode::BAD_REQUEST, "InvalidBlockList");
        };
        blob.extend_from_slice(&block);
    }
    state.blobs.insert(path, blob.into());
    created_response()
}

fn blob_response(blob: Option<&Bytes>) -> Response {
    let headers = [(header::ETAG, "\"1\""), (header::LAST_MODIFIED, "Fri, 20 Nov 2026 12:00:00 GMT")];
    match blob {
        Some(blob) => (headers, blob.clone()).into_response(),
        None => error_response(StatusCode::NOT_FOUND, "BlobNotFound"),
    }
}

async fn handle_request(
    State(blobs): State<MockBlobStore>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut state = blobs.0.lock().expect("lock");
    let authorization =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // The GCS client is configured without authentication.
    let is_authorized = !uri.path().starts_with(&format!("/{AZURE_STORAGE_NAME}/"))
        || authorization.starts_with(&format!("SharedKey {AZURE_STORAGE_NAME}:"));
    if state.rejects_all || !is_authorized {
        return error_response(StatusCode::FORBIDDEN, "AuthenticationFailed");
    }

    let path = uri.path().to_owned();
    let query = uri.query().unwrap_or_default().to_owned();
    let param = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    match (method, param("comp").or(param("uploadId")).or(param("uploads"))) {
        (Method::POST, Some("")) => {
            "<InitiateMultipartUploadResult><UploadId>7</UploadId></InitiateMultipartUploadResult>"
                .into_response()
        }
        (Method::PUT, Some("7")) => {
            let part: usize = param("partNumber").expect("a part has a number").parse().expect("a number");
            state.blocks.insert(format!("{part:05}"), body);
            created_response()
        }
        (Method::POST, Some("7")) => {
            let blob = std::mem::take(&mut state.blocks).into_values().collect::<Vec<_>>().concat();
            state.blobs.insert(path, blob.into());
            "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>".into_response()
        }
        (Method::PUT, Some("block")) => {
            let id = param("blockid").expect("a block has an id").replace("%3D", "=");
            state.blocks.insert(id, body);
            created_response()
        }
        (Method::PUT, Some("blocklist")) => commit_block_list(&mut state, path, &body),
        (Method::PUT, None) => {
            state.blobs.insert(path, body);
            created_response()
        }
        (Method::GET, None) => blob_response(state.blobs.get(&path)),
        (Method::DELETE, None) => match state.blobs.remove(&path) {
            Some(_) => StatusCode::ACCEPTED.into_response(),
            None => error_response(StatusCode::NOT_FOUND, "BlobNotFound"),
        },
        (method, _) => panic!("{method} {uri} is unknown here"),
    }
}
