//! Implements `curl` for the local etcd member's plain HTTP health port, 127.0.0.1:2381.

use super::Host;
use super::commands::Output;
use crate::etcd::http;

/// Runs `curl`. Supports `-f` to fail on an HTTP error and `-w` to print the status code.
pub async fn curl(host: &Host, arguments: &[&str]) -> Output {
    let unreachable = |target| {
        Output::failure(7, format!("curl: (7) Failed to connect to {target}: Couldn't connect to server"))
    };
    let url = arguments.iter().find(|argument| argument.starts_with("http")).copied().unwrap_or_default();
    let rest =
        url.strip_prefix("http://127.0.0.1:2381").or_else(|| url.strip_prefix("http://localhost:2381"));
    let Some(path) = rest else {
        return unreachable(url);
    };

    let node = host.machine().name();
    let Some(etcd) = host.inner.etcd.as_ref().filter(|etcd| etcd.is_up(node)) else {
        return unreachable("127.0.0.1 port 2381 after 0 ms");
    };

    let (status, mut text) = http::respond(etcd, node, path).await;
    let is_short_flag = |argument: &&&str| argument.starts_with('-') && !argument.starts_with("--");
    let fail_on_error = arguments.iter().filter(is_short_flag).any(|argument| argument.contains('f'));
    if fail_on_error && status >= 400 {
        return Output::failure(22, format!("curl: (22) The requested URL returned error: {status}"));
    }

    if let Some(template) = arguments.iter().skip_while(|argument| **argument != "-w").nth(1) {
        text.push_str(&template.replace("\\n", "\n").replace("%{http_code}", &status.to_string()));
    }
    Output::text(text)
}
