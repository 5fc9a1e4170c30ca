//! Writes ustar archives (POSIX.1-1988) like GNU `tar -c`.

const BLOCK_SIZE: usize = 512;
/// GNU tar pads an archive to a multiple of this many bytes.
const RECORD_SIZE: usize = 20 * BLOCK_SIZE;

/// A file or directory in an archive.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The path without a leading slash. A directory's path ends with a slash.
    pub path: &'a str,
    pub mode: u32,
    /// The modification time in seconds since the Unix epoch.
    pub modified: u64,
    /// The file's content, or `None` for a directory.
    pub content: Option<&'a [u8]>,
}

/// Returns an archive of `entries`, and the paths that were skipped for being longer than 100 bytes.
pub fn write<'a>(entries: impl IntoIterator<Item = Entry<'a>>) -> (Vec<u8>, Vec<&'a str>) {
    let mut out = Vec::new();
    let mut too_long = Vec::new();
    for entry in entries {
        if entry.path.len() > 100 {
            too_long.push(entry.path);
            continue;
        }
        out.extend_from_slice(&encode_header(&entry));
        if let Some(content) = entry.content {
            out.extend_from_slice(content);
            out.resize(out.len().next_multiple_of(BLOCK_SIZE), 0);
        }
    }

    out.resize(out.len() + 2 * BLOCK_SIZE, 0);
    out.resize(out.len().next_multiple_of(RECORD_SIZE), 0);
    (out, too_long)
}

/// The parsed arguments of a `tar` command.
#[derive(Debug, PartialEq, Eq)]
pub struct TarArgs<'a> {
    pub directory: &'a str,
    pub paths: Vec<&'a str>,
    /// The path prefixes to exclude.
    pub excludes: Vec<&'a str>,
}

/// Parses the arguments of `tar`. Returns `None` unless they create an uncompressed archive on standard
/// output.
pub fn parse_args<'a>(arguments: &[&'a str]) -> Option<TarArgs<'a>> {
    let mut parsed = TarArgs { directory: "/", paths: Vec::new(), excludes: Vec::new() };
    let mut creates = false;
    let mut rest = arguments.iter().copied();
    let mut is_first = true;
    while let Some(argument) = rest.next() {
        let flags = argument.strip_prefix('-').or(is_first.then_some(argument));
        is_first = false;
        match flags {
            Some("C") => parsed.directory = rest.next()?,
            Some("-create") => creates = true,
            Some(long) if long.starts_with("-file=") => (long == "-file=-").then_some(())?,
            Some(long) if long.starts_with("-directory=") => parsed.directory = &long[11..],
            Some(long) if long.starts_with("-exclude=") => parsed.excludes.push(&long[9..]),
            Some(long) if long.starts_with('-') => {}
            Some(short) => {
                for flag in short.chars() {
                    match flag {
                        'c' => creates = true,
                        'f' => (rest.next()? == "-").then_some(())?,
                        'p' | 'h' => {}
                        _ => return None,
                    }
                }
            }
            None => parsed.paths.push(argument),
        }
    }
    (creates && !parsed.paths.is_empty()).then_some(parsed)
}

/// Adds any missing directory entries between the `requested` path and the `stored` file.
pub fn add_parents(entries: &mut Vec<(String, u32, Option<&[u8]>)>, stored: &str, requested: &str) {
    let requested = requested.trim_matches('/').len();
    for (offset, _) in stored.match_indices('/').filter(|(offset, _)| *offset >= requested) {
        let directory = &stored[..=offset];
        if !entries.iter().any(|(existing, ..)| existing == directory) {
            entries.push((directory.to_owned(), 0o755, None));
        }
    }
}

fn encode_header(entry: &Entry<'_>) -> [u8; BLOCK_SIZE] {
    let mut block = [0_u8; BLOCK_SIZE];
    let mut put = |offset: usize, text: &[u8]| block[offset..offset + text.len()].copy_from_slice(text);
    let size = entry.content.map_or(0, <[u8]>::len);
    put(0, entry.path.as_bytes());
    put(100, format!("{:07o}\0", entry.mode).as_bytes());
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    put(124, format!("{size:011o}\0").as_bytes());

    put(136, format!("{:011o}\0", entry.modified).as_bytes());
    put(148, b"        ");
    put(156, if entry.content.is_some() { b"0" } else { b"5" });
    put(257, b"ustar\x0000");
    put(265, b"root");
    put(297, b"root");

    let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    block
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tar_arguments() {
        let parsed =
            parse_args(&["-C", "/", "-cf", "-", "--warning=no-file-changed", "etc/kubernetes"]).unwrap();
        assert_eq!(parsed, TarArgs { directory: "/", paths: vec!["etc/kubernetes"], excludes: Vec::new() });
        assert_eq!(parse_args(&["cf", "-", "/etc"]).unwrap().paths, ["/etc"]);
        assert_eq!(parse_args(&["-xf", "-"]), None);
        assert_eq!(parse_args(&["-czf", "-", "etc"]), None);
    }

    #[test]
    fn writes_checksummed_headers_and_full_records() {
        let file = Entry { path: "etc/a", mode: 0o600, modified: 1_700_000_000, content: Some(b"hello") };
        let (bytes, too_long) = write([Entry { path: "etc/", content: None, mode: 0o755, ..file }, file]);
        assert!(too_long.is_empty());
        assert_eq!(bytes.len() % RECORD_SIZE, 0);
        assert_eq!((bytes[156], bytes[BLOCK_SIZE + 156]), (b'5', b'0'));
        assert_eq!(&bytes[BLOCK_SIZE + 124..BLOCK_SIZE + 135], b"00000000005");
        assert_eq!(&bytes[2 * BLOCK_SIZE..2 * BLOCK_SIZE + 5], b"hello");

        let sum: u32 = (0..BLOCK_SIZE)
            .map(|offset| {
                if (148..156).contains(&offset) {
                    u32::from(b' ')
                } else {
                    u32::from(bytes[BLOCK_SIZE + offset])
                }
            })
            .sum();
        assert_eq!(&bytes[BLOCK_SIZE + 148..BLOCK_SIZE + 154], format!("{sum:06o}").as_bytes());
    }
}
