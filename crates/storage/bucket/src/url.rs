//! Where a bucket is, and which keys it accepts. Pure.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

/// With the longest key, a URL stays within the 1,024 bytes that S3 allows for an object's name.
const URL_BYTES_MAX: usize = 512;
const KEY_BYTES_MAX: usize = 500;
const S3: &str = "s3://";
const FILE: &str = "file://";

/// `s3://BUCKET/PREFIX` or `file:///PATH`, without a trailing slash. A URL never holds a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Url(String);

/// The parts of a [`Url`].
pub(crate) enum Place<'a> {
    S3 { bucket: &'a str, prefix: &'a str },
    Folder(&'a Path),
}

/// Why a text is not a [`Url`]. The message never quotes the text, which may hold a secret by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadUrl {
    #[error("a bucket's URL has the form s3://BUCKET/PREFIX or file:///PATH")]
    Form,
    #[error("a bucket's URL has the form s3://BUCKET/PREFIX; the server's address belongs in bucket_endpoint")]
    Endpoint,
    #[error("a bucket's URL must not hold credentials or options; they belong in the bucket_* settings")]
    Options,
    #[error("a bucket's name has 3 to 255 letters, digits, dots, dashes or underscores")]
    Name,
    #[error("each part of a bucket's prefix consists of letters, digits and ._=+~- and does not begin with a dot")]
    Prefix,
    #[error("a folder's URL needs an absolute path other than /, without . or .., as in file:///var/lib/bucket")]
    Path,
    #[error("a bucket's URL has at most {URL_BYTES_MAX} bytes")]
    TooLong,
}

impl Url {
    /// The URL of a folder, whose path must be absolute.
    ///
    /// # Errors
    /// The path is relative, too long, or not UTF-8.
    pub fn of_folder(path: &Path) -> Result<Url, BadUrl> {
        format!("{FILE}{}", path.to_str().ok_or(BadUrl::Path)?).parse()
    }

    pub(crate) fn in_memory() -> Url {
        Url(format!("{S3}memory"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The path, if this URL names a folder.
    pub fn folder(&self) -> Option<&Path> {
        self.0.strip_prefix(FILE).map(Path::new)
    }

    /// The URL of a folder below this one.
    ///
    /// # Errors
    /// `folder` is not a valid key, or the result is too long.
    pub fn join(&self, folder: &str) -> Result<Url, BadUrl> {
        if is_key(folder.trim_end_matches('/')) {
            format!("{self}/{folder}").parse()
        } else {
            Err(BadUrl::Prefix)
        }
    }

    /// The URL without its last part, and that part. A bucket's root has no parent.
    pub fn parent(&self) -> Option<(Url, &str)> {
        let (parent, last) = self.0.rsplit_once('/')?;
        Some((parent.parse().ok()?, last))
    }

    pub(crate) fn place(&self) -> Place<'_> {
        if let Some(path) = self.folder() {
            return Place::Folder(path);
        }
        let rest = &self.0[S3.len()..];
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        Place::S3 { bucket, prefix }
    }
}

impl FromStr for Url {
    type Err = BadUrl;

    fn from_str(text: &str) -> Result<Url, BadUrl> {
        if text.len() > URL_BYTES_MAX {
            return Err(BadUrl::TooLong);
        }
        let (scheme, rest) = text.split_once("://").ok_or(BadUrl::Form)?;
        let rest = rest.trim_end_matches('/');
        match scheme.to_ascii_lowercase().as_str() {
            "s3" => check_s3(rest).map(|()| Url(format!("{S3}{rest}"))),
            "file" => normal_path(rest).map(|path| Url(format!("{FILE}{path}"))),
            "http" | "https" => Err(BadUrl::Endpoint),
            _ => Err(BadUrl::Form),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn check_s3(rest: &str) -> Result<(), BadUrl> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if rest.contains(['@', '?']) {
        Err(BadUrl::Options)
    } else if bucket.contains(':') {
        Err(BadUrl::Endpoint)
    } else if !(3..=255).contains(&bucket.len()) || !bucket.bytes().all(is_in_name) {
        Err(BadUrl::Name)
    } else if !prefix.is_empty() && !is_key(prefix) {
        Err(BadUrl::Prefix)
    } else {
        Ok(())
    }
}

fn normal_path(path: &str) -> Result<String, BadUrl> {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let is_odd = |part: &&str| matches!(*part, "." | "..") || part.contains(char::is_control);
    if !path.starts_with('/') || parts.is_empty() || parts.iter().any(is_odd) {
        return Err(BadUrl::Path);
    }
    Ok(format!("/{}", parts.join("/")))
}

/// Keys also come from manifests that another cluster wrote, so a key must not be able to leave its prefix.
pub(crate) fn is_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._=+~-".contains(&byte);
    let is_part = |part: &str| !part.is_empty() && !part.starts_with('.') && part.bytes().all(is_allowed);
    key.len() <= KEY_BYTES_MAX && key.split('/').all(is_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalised_or_refused_with_the_reason() {
        for (text, expected) in [
            ("s3://logs", Ok("s3://logs")),
            ("S3://logs/eu/prod/", Ok("s3://logs/eu/prod")),
            ("file:///var//my bucket/", Ok("file:///var/my bucket")),
            ("logs/eu", Err(BadUrl::Form)),
            ("gs://logs", Err(BadUrl::Form)),
            ("https://store.test/logs", Err(BadUrl::Endpoint)),
            ("s3://store.test:9000/logs", Err(BadUrl::Endpoint)),
            ("s3://key:se/cret@logs", Err(BadUrl::Options)),
            ("s3://logs?region=eu", Err(BadUrl::Options)),
            ("s3://", Err(BadUrl::Name)),
            ("s3://logs//eu", Err(BadUrl::Prefix)),
            ("s3://logs/../other", Err(BadUrl::Prefix)),
            ("file://bucket", Err(BadUrl::Path)),
            ("file:///", Err(BadUrl::Path)),
            ("file:///var/../etc", Err(BadUrl::Path)),
            (&format!("s3://logs/{}", "a".repeat(503)), Err(BadUrl::TooLong)),
        ] {
            let url = text.parse::<Url>();
            assert_eq!(url.as_ref().map(Url::as_str).map_err(|bad| *bad), expected, "{text}");
        }
    }

    #[test]
    fn a_parent_undoes_a_join() {
        for root in ["s3://logs", "file:///logs"] {
            let root: Url = root.parse().unwrap();
            assert_eq!(root.join("eu/").unwrap().parent(), Some((root.clone(), "eu")));
            assert_eq!(root.parent(), None);
            assert_eq!(root.join(".."), Err(BadUrl::Prefix));
        }
    }
}
