//! A slow webhook gets the pause that it requests, and a lost notification is reported.

use super::{Ended, SMALL, Site};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Duration;
use tokio::time::Instant;

/// Drains a node while the webhook sends `responses` in turn. Also returns when each request arrived.
fn drain(responses: [&'static str; 2]) -> (Ended, Vec<Instant>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let (sender, arrivals) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for (response, mut stream) in responses.into_iter().zip(listener.incoming().flatten()) {
            BufReader::new(&stream).skip_until(b'}').expect("a request");
            sender.send(Instant::now()).expect("a receiver");
            stream.write_all(response.as_bytes()).expect("a client");
            drop(std::io::copy(&mut stream, &mut std::io::sink()));
        }
    });

    let site = Site::new(SMALL);
    let ended = Ended::of(site.command("drain worker-1 --yes").env("PITSTOP_WEBHOOK", url));
    (ended, arrivals.try_iter().collect())
}

#[test]
fn retry_waits_as_long_as_the_server_requests() {
    let (_, arrivals) = drain([
        "HTTP/1.1 429 X\r\nretry-after: 4\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
        "HTTP/1.1 204 X\r\n\r\n",
    ]);
    assert!(arrivals[1] - arrivals[0] >= Duration::from_secs(4));
}

#[test]
fn webhook_without_a_response_is_reported_and_not_awaited_twice() {
    let (ended, arrivals) = drain(["", ""]);
    assert_eq!((ended.code, arrivals.len()), (0, 1));
    assert!(ended.stderr.contains("could not send notification"), "{ended:?}");
}

#[test]
fn blocked_drain_notifies_while_it_waits() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let (sender, posts) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut request = Vec::new();
        let (stream, _) = listener.accept().expect("a client");
        BufReader::new(stream).read_until(b'}', &mut request).expect("a request");
        sender.send(String::from_utf8_lossy(&request).into_owned())
    });

    let site = Site::new(&format!(
        "{SMALL}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'ledger'\nreplicas = 3\n\
         spread = true\nbudget = {{ min_available = 3 }}"
    ));
    let mut command = site.command("drain worker-1 --yes --accept drain-blocked=test");
    command
        .env("PITSTOP_WEBHOOK", url)
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null());
    let mut child = command.spawn().expect("the program runs");
    let post = posts.recv_timeout(Duration::from_mins(1));
    let has_ended = child.try_wait().expect("a process").is_some();
    child.kill().and_then(|()| child.wait()).expect("a process");

    assert!(post.expect("a notification").contains("PDB shop/ledger") && !has_ended);
}
