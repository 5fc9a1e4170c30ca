//! Reads the files that a user names, and refuses an oversized one before it can exhaust the memory.

use pitstop_domain::base::decode::decode;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use zeroize::Zeroizing;

/// The largest size of a kind of file.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    kind: &'static str,
    mebibytes: u64,
}

pub const CONFIGURATION: Limit = Limit { kind: "configuration", mebibytes: 8 };
pub const KUBECONFIG: Limit = Limit { kind: "kubeconfig", mebibytes: 32 };
pub const RECORDING: Limit = Limit { kind: "recording", mebibytes: 256 };
const SECRET: Limit = Limit { kind: "token or password", mebibytes: 1 };
const SCENARIO: Limit = Limit { kind: "scenario", mebibytes: 8 };
const CAPTURE: Limit = Limit { kind: "capture", mebibytes: 256 };

/// Reads a whole file.
pub fn read(path: &Path, limit: Limit) -> io::Result<Vec<u8>> {
    read_rest(BufReader::new(File::open(path)?), limit)
}

/// Reads a token or a password as text. A byte order mark must not become a part of it.
pub(crate) fn read_secret(path: &Path) -> io::Result<Zeroizing<String>> {
    let bytes = Zeroizing::new(read(path, SECRET)?);
    decode(&bytes).map(Zeroizing::new).map_err(|message| io::Error::new(io::ErrorKind::InvalidData, message))
}

/// Reads a scenario or a capture, each with its own limit.
pub fn read_cluster(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = BufReader::new(File::open(path)?);
    // This skips a byte order mark in any encoding.
    let is_json = file.fill_buf()?.iter().find(|byte| byte.is_ascii_graphic()) == Some(&b'{');
    read_rest(file, if is_json { CAPTURE } else { SCENARIO })
}

fn read_rest(file: BufReader<File>, Limit { kind, mebibytes }: Limit) -> io::Result<Vec<u8>> {
    let limit = mebibytes << 20;
    let mut bytes = Vec::new();
    // A pipe or a device has no size, so the read is limited too.
    if file.get_ref().metadata()?.len() > limit
        || file.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit
    {
        let message =
            format!("it exceeds the limit of {mebibytes} MiB for a {kind}; check that it is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}
