//! Parses storage locations: `s3://bucket/prefix`, `gs://…`, `az://container/…`, `file:///dir` or a directory
//! path.

use serde::{Deserialize, Deserializer, de};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// A destination for copies of stored files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A local or mounted directory.
    Directory(PathBuf),
    Bucket(Bucket),
}

/// A bucket and a key prefix within it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    pub scheme: Scheme,
    pub name: String,
    /// The key prefix, without leading or trailing slashes. May be empty.
    pub prefix: String,
}

/// A supported object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// Amazon S3 or a compatible store.
    S3,
    /// Google Cloud Storage.
    Gs,
    /// Azure Blob Storage.
    Az,
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::S3 => "s3",
            Self::Gs => "gs",
            Self::Az => "az",
        })
    }
}

impl Bucket {
    /// Returns the object key for the file `name`, including the prefix.
    pub fn key(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.name)?;
        if self.prefix.is_empty() { Ok(()) } else { write!(f, "/{}", self.prefix) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(bucket) => bucket.fmt(f),
        }
    }
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((scheme, rest)) = text.split_once("://") else {
            // Treat `s3:/backups`, `S3:backups` and `s3//backups` as mistyped URLs rather than directories.
            let scheme = text.split_once('/').map(|(first, _)| first.to_ascii_lowercase());
            let is_store = text.split_once(':').is_some_and(|(before, _)| !before.contains(['/', '.']))
                || matches!(scheme.as_deref(), Some("s3" | "gs" | "az"));
            return match text {
                "" => Err("a location is required".into()),
                // The input may contain a key, so do not echo it.
                _ if is_store => {
                    Err("use s3://bucket/prefix (note the ://) for object storage, or ./NAME for a directory"
                        .into())
                }
                _ => Ok(Self::Directory(text.into())),
            };
        };

        let scheme = match scheme {
            "file" if rest.starts_with('/') => return Ok(Self::Directory(rest.into())),
            "file" => return Err(format!("{text:?} has no directory; use file:///path")),
            "s3" => Scheme::S3,
            "gs" => Scheme::Gs,
            "az" => Scheme::Az,
            _ => {
                return Err(format!(
                    "unsupported location {text:?}; use s3://, gs://, az://, file:// or a directory"
                ));
            }
        };

        if rest.contains(['@', '?', '#']) {
            // A mistyped URL may contain a key, so do not echo it.
            return Err(format!(
                "invalid {scheme}:// URL; use {scheme}://bucket/prefix and set credentials in the environment or a \
                 file"
            ));
        }

        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_matches('/');
        if name.is_empty() || prefix.split('/').any(|part| part == ".." || part == ".") {
            return Err(format!("{text:?} has no bucket; use {scheme}://bucket/prefix"));
        }
        Ok(Self::Bucket(Bucket { scheme, name: name.to_owned(), prefix: prefix.to_owned() }))
    }
}

impl<'de> Deserialize<'de> for Location {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Location, String> {
        text.parse()
    }

    #[test]
    fn round_trips_storage_urls() {
        for text in ["s3://b", "s3://b/etcd/prod", "gs://b/x", "az://c", "/var/backups", "backups"] {
            assert_eq!(parse(text).expect(text).to_string(), text);
        }
        assert_eq!(parse("s3://b/etcd//").expect("trimmed").to_string(), "s3://b/etcd");
        assert_eq!(parse("file:///srv/x"), Ok(Location::Directory("/srv/x".into())));
        let Ok(Location::Bucket(bucket)) = parse("s3://b/p") else { panic!("a bucket") };
        assert_eq!(bucket.key("a.db"), "p/a.db");
    }

    #[test]
    fn rejects_invalid_storage_url() {
        assert!(parse("ftp://x/y").expect_err("unknown").contains("s3://, gs://"));
        assert!(parse("s3:///x").expect_err("no bucket").contains("s3://bucket/prefix"));
        assert!(parse("s3://b/../c").is_err());
        assert!(parse("file://host/dir").is_err());
        assert!(parse("").is_err());
        for text in ["s3:/backups", "s3:backups/etcd", "gs:/b", "file:/srv", "host:/srv"] {
            assert!(parse(text).expect_err("a slash is missing").contains("s3://bucket"), "{text}");
        }
        assert_eq!(parse("./s3:/odd"), Ok(Location::Directory("./s3:/odd".into())));
        let error = parse("s3://AKIAEXAMPLE:s3cr3t@b/p").expect_err("a key");
        assert!(error.contains("environment") && !error.contains("s3cr3t"), "{error}");
    }
}
