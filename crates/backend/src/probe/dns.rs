//! DNS probes that use the system resolver or query a server directly over UDP (RFC 1035, section 4).

use super::{FailureReason, describe_io_error};
use std::net::SocketAddr;
use tokio::net::{UdpSocket, lookup_host};

/// The address record types, A and AAAA.
const RECORD_TYPES: [u16; 2] = [1, 28];
const CLASS_IN: u16 = 1;
const RECURSION_DESIRED: u16 = 0x0100;
const HEADER_LEN: usize = 12;
const MAX_MESSAGE_LEN: usize = 4096;

/// Checks that `name` resolves to an address, using `server` or else the system resolver. The caller must
/// apply a timeout.
pub(super) async fn resolve(server: Option<&str>, name: &str) -> Result<(), FailureReason> {
    let Some(server) = server else {
        let address = lookup_host((name, 0)).await.map_err(|error| describe_io_error(&error))?.next();
        return address.map(drop).ok_or_else(|| "no address records".to_owned());
    };
    let server =
        lookup_host(server).await.map_err(|_| "could not resolve the DNS server's name".to_owned())?.next();
    let server = server.ok_or("the DNS server has no address")?;
    for record_type in RECORD_TYPES {
        if query(server, name, record_type).await? {
            return Ok(());
        }
    }
    Err("no address records".to_owned())
}

/// Sends one query and returns whether the response contains any answer records.
async fn query(server: SocketAddr, name: &str, record_type: u16) -> Result<bool, FailureReason> {
    let bind_addr: SocketAddr =
        if server.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(bind_addr).await.map_err(|error| describe_io_error(&error))?;
    socket.connect(server).await.map_err(|error| describe_io_error(&error))?;
    let id = rand::random();
    socket.send(&encode_query(id, name, record_type)).await.map_err(|error| describe_io_error(&error))?;
    let mut response = [0; MAX_MESSAGE_LEN];
    loop {
        let length = socket.recv(&mut response).await.map_err(|error| describe_io_error(&error))?;
        if let Some(result) = parse_response(id, &response[..length]) {
            return result;
        }
    }
}

fn encode_query(id: u16, name: &str, record_type: u16) -> Vec<u8> {
    let mut message = Vec::with_capacity(HEADER_LEN + name.len() + 6);
    for field in [id, RECURSION_DESIRED, 1, 0, 0, 0] {
        message.extend(field.to_be_bytes());
    }
    for label in name.split('.').filter(|label| !label.is_empty()) {
        // Labels longer than 63 bytes were rejected earlier.
        message.push(u8::try_from(label.len()).unwrap_or(0));
        message.extend(label.as_bytes());
    }

    message.push(0);
    for field in [record_type, CLASS_IN] {
        message.extend(field.to_be_bytes());
    }
    message
}

/// Returns whether a response contains answer records, or an error for a non-zero response code. Returns
/// `None` if `message` is not a response to query `id`.
fn parse_response(id: u16, message: &[u8]) -> Option<Result<bool, FailureReason>> {
    let read_u16 =
        |offset: usize| Some(u16::from_be_bytes([*message.get(offset)?, *message.get(offset + 1)?]));
    let flags = read_u16(2)?;
    let is_response = flags & 0x8000 != 0;
    if read_u16(0)? != id || !is_response || message.len() < HEADER_LEN {
        return None;
    }

    Some(match flags & 0x000f {
        // A truncated response still reports its answers.
        0 => Ok(read_u16(6)? > 0),
        2 => Err("server failure (SERVFAIL)".to_owned()),
        3 => Err("no such host (NXDOMAIN)".to_owned()),
        5 => Err("query refused (REFUSED)".to_owned()),
        code => Err(format!("DNS response code {code}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_query_in_wire_format() {
        let bytes = encode_query(0x1234, "a.example.", 1);
        assert_eq!(bytes[..HEADER_LEN], [0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(bytes[HEADER_LEN..], *b"\x01a\x07example\x00\x00\x01\x00\x01");
    }

    #[test]
    fn parses_response_header() {
        let header = |id: u16, flags: u16, answers: u16| {
            [id, flags, 1, answers, 0, 0].iter().flat_map(|field| field.to_be_bytes()).collect::<Vec<u8>>()
        };
        assert_eq!(parse_response(7, &header(7, 0x8180, 1)), Some(Ok(true)));
        assert_eq!(parse_response(7, &header(7, 0x8180, 0)), Some(Ok(false)));
        assert_eq!(parse_response(7, &header(7, 0x8183, 0)), Some(Err("no such host (NXDOMAIN)".to_owned())));
        assert_eq!(parse_response(7, &header(8, 0x8180, 1)), None, "a response to another query");
        assert_eq!(parse_response(7, &header(7, 0x0100, 1)), None, "a query, not a response");
        assert_eq!(parse_response(7, &[0, 7]), None);
    }
}
