//! Allocates loopback ports for servers that need a port number in advance.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

/// The start of a range below the ephemeral ports, so that no outgoing connection takes a port while its
/// server is down.
const FIRST_PORT: u16 = 10_000;
const PORT_COUNT: u16 = 20_000;

static NEXT: AtomicU16 = AtomicU16::new(0);

/// Returns an unused port that no other test in this process receives.
pub fn free_port() -> u16 {
    // Concurrent test processes start at different offsets.
    let offset = u16::try_from(std::process::id() % 200).expect("a small number") * 100;
    loop {
        let port = FIRST_PORT + (offset + NEXT.fetch_add(1, Ordering::Relaxed)) % PORT_COUNT;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
