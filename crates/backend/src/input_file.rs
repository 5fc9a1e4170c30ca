//! Reads whole files, and refuses an oversized one before it can exhaust the memory.

use pitstop_domain::base::decode::decode;
use pitstop_domain::base::text::format_bytes;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use zeroize::Zeroizing;

/// The largest size of a kind of file.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    kind: &'static str,
    kibibytes: u64,
}

impl Limit {
    fn bytes(self) -> u64 {
        self.kibibytes << 10
    }

    fn check(self, size: u64) -> io::Result<()> {
        if size <= self.bytes() {
            return Ok(());
        }
        let (limit, kind) = (format_bytes(self.bytes()), self.kind);
        let message =
            format!("it exceeds the limit of {limit} for a {kind}; check that it is the right file");
        Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
    }
}

const MIB: u64 = 1024;

/// Parsing TOML can take 550 times the size of the text.
pub const CONFIGURATION: Limit = Limit { kind: "configuration", kibibytes: 768 };
pub const KUBECONFIG: Limit = Limit { kind: "kubeconfig", kibibytes: 32 * MIB };
pub const RECORDING: Limit = Limit { kind: "recording", kibibytes: 256 * MIB };
const SECRET: Limit = Limit { kind: "token or password", kibibytes: MIB };
pub(crate) const CREDENTIALS: Limit =
    Limit { kind: "key, certificate or credentials file", kibibytes: 8 * MIB };
pub(crate) const HOST_KEYS: Limit = Limit { kind: "list of host keys", kibibytes: 128 * MIB };
pub(crate) const SIDECAR: Limit = Limit { kind: "backup's metadata file", kibibytes: 8 * MIB };
pub const STATE: Limit = Limit { kind: "state file", kibibytes: 256 * MIB };
pub const JOURNAL: Limit = Limit { kind: "journal", kibibytes: 1024 * MIB };
const SCENARIO: Limit = Limit { kind: "scenario", kibibytes: 8 * MIB };
const CAPTURE: Limit = Limit { kind: "capture", kibibytes: 256 * MIB };

/// Reads a whole file.
pub fn read(path: &Path, limit: Limit) -> io::Result<Vec<u8>> {
    read_rest(BufReader::new(File::open(path)?), limit)
}

/// Reads a whole file that must be UTF-8.
pub fn read_text(path: &Path, limit: Limit) -> io::Result<String> {
    String::from_utf8(read(path, limit)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.utf8_error()))
}

/// Opens a file for reading line by line.
pub fn open(path: &Path, limit: Limit) -> io::Result<impl BufRead + use<>> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    limit.check(size)?;
    Ok(BufReader::new(file.take(size)))
}

/// Fails if a file that a library is about to read is oversized. The library reports any other problem.
pub(crate) fn check_size(path: &Path, limit: Limit) -> io::Result<()> {
    // A pipe can be read only once.
    if path.metadata().is_ok_and(|file| file.file_type().is_fifo()) {
        return Ok(());
    }
    match read(path, limit).map(Zeroizing::new) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(error),
        _ => Ok(()),
    }
}

/// Reads a token or a password as text. A byte order mark must not become a part of it.
pub fn read_secret(path: &Path) -> io::Result<Zeroizing<String>> {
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

fn read_rest(file: BufReader<File>, limit: Limit) -> io::Result<Vec<u8>> {
    let size = file.get_ref().metadata()?.len();
    limit.check(size)?;

    // A pipe or a device has no size, so the read is limited too.
    let mut rest = file.take(limit.bytes() + 1);
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(size).unwrap_or(0))?;
    let result = rest.read_to_end(&mut bytes).map(|_| bytes);

    // If the memory ends before the limit, the size is still the better explanation.
    if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::OutOfMemory) {
        io::copy(&mut rest, &mut io::sink())?;
    }
    limit.check(limit.bytes() + 1 - rest.limit())?;
    result
}
