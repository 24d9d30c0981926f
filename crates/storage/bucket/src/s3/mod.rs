//! A store that speaks S3, through the `object_store` crate.
//!
//! Only PUT, GET, LIST and DELETE are used. Conditional writes and bulk deletions vary between stores, and multipart
//! uploads leave invisible leftovers.

mod credentials;
mod deadline;
mod renewal;
#[cfg(test)]
mod tests;
mod transport;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryFutureExt, TryStreamExt};
use klamm_http_client::Scheme;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::HttpService;
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};

use deadline::{Deadlines, STEP_BYTES, note_progress};
use renewal::Renewal;
pub(crate) use transport::Network;
use transport::{Transport, cause, has_expired_token};

use crate::store::{Extent, Object, Store, total_bytes};
use crate::url::is_key;
use crate::{Cause, OpenError, Settings};

/// Looks up an environment variable.
pub(crate) type Variables<'a> = dyn Fn(&str) -> Option<String> + 'a;

pub(crate) struct S3 {
    /// Protects uploads with a CRC, which takes far less CPU time than the SHA-256 in a signature.
    client: AmazonS3,
    /// Signs the content of uploads instead, which every store understands.
    signing_client: AmazonS3,
    refuses_crc: AtomicBool,
    /// Empty, or ends with a slash.
    prefix: String,
    deadlines: Deadlines,
    renewal: Arc<Renewal>,
}

impl S3 {
    pub(crate) fn new(
        bucket: &str,
        prefix: &str,
        settings: &Settings,
        network: Arc<dyn HttpService>,
        variable: &Variables<'_>,
    ) -> Result<S3, OpenError> {
        let no_retries = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let builder = addressed(bucket, settings, variable)?
            .with_http_connector(Transport(network))
            .with_retry(no_retries)
            .with_disable_bulk_delete(true);
        let builder = credentials::configure(encrypted(builder, settings)?, settings, variable)?;
        let renewal = Arc::new(Renewal::new(builder.clone(), settings.request_timeout / 2).map_err(unusable)?);
        let builder = builder.with_credentials(renewal.clone());
        let signing_client = builder.clone().build().map_err(unusable)?;
        let builder = builder
            .with_unsigned_payload(true)
            .with_checksum_algorithm(Checksum::CRC64NVME);
        Ok(S3 {
            client: builder.build().map_err(unusable)?,
            signing_client,
            refuses_crc: AtomicBool::new(false),
            prefix: if prefix.is_empty() {
                String::new()
            } else {
                format!("{prefix}/")
            },
            deadlines: Deadlines::new(settings.request_timeout),
            renewal,
        })
    }

    fn path(&self, key: &str) -> Result<Path, Cause> {
        Path::parse(format!("{}{key}", self.prefix)).map_err(|_| Cause::BadKey)
    }

    /// Skips the markers that some tools create for folders, and the objects of other programs.
    fn key<'a>(&self, path: &'a Path, folder: &str) -> Option<&'a str> {
        let path: &str = path.as_ref();
        let key = path.strip_prefix(&self.prefix)?;
        (key.starts_with(folder) && is_key(key)).then_some(key)
    }

    async fn upload(&self, client: &AmazonS3, key: &str, parts: &[Bytes]) -> Result<(), Cause> {
        let path = self.path(key)?;
        let payload: PutPayload = parts.iter().filter(|part| !part.is_empty()).cloned().collect();
        self.send(total_bytes(parts), client.put(&path, payload))
            .await
            .map(drop)
    }

    /// Runs a request that uploads so many bytes.
    async fn send<T>(&self, bytes: u64, request: impl Future<Output = object_store::Result<T>>) -> Result<T, Cause> {
        let explained = request.map_err(|error| {
            let is_renewed = has_expired_token(&error) && self.renewal.reject();
            match cause(error) {
                // The bucket repeats the request.
                Cause::Denied(text) if is_renewed => Cause::Unavailable(text),
                cause => cause,
            }
        });
        self.deadlines.limit(bytes, explained).await
    }
}

fn addressed(bucket: &str, settings: &Settings, variable: &Variables<'_>) -> Result<AmazonS3Builder, OpenError> {
    let region = settings.region.clone().or_else(|| variable("AWS_REGION"));
    let region = region.or_else(|| variable("AWS_DEFAULT_REGION"));
    let address = settings.address()?;
    // A wildcard certificate does not cover a host name with further dots.
    let is_path_style = settings.path_style.unwrap_or(address.is_some() || bucket.contains('.'));
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region.unwrap_or_else(|| "us-east-1".to_owned()))
        .with_virtual_hosted_style_request(!is_path_style);
    let Some(address) = address else {
        return Ok(builder);
    };
    let scheme = if address.scheme == Some(Scheme::Https) {
        "https"
    } else {
        "http"
    };
    let subdomain = if is_path_style {
        String::new()
    } else {
        format!("{bucket}.")
    };
    Ok(builder.with_endpoint(format!("{scheme}://{subdomain}{}{}", address.authority, address.path)))
}

fn encrypted(mut builder: AmazonS3Builder, settings: &Settings) -> Result<AmazonS3Builder, OpenError> {
    if let Some(encryption) = settings.encryption {
        let key = "aws_server_side_encryption".parse().map_err(unusable)?;
        builder = builder.with_config(key, encryption.name());
    }
    Ok(match &settings.kms_key_id {
        Some(id) => builder.with_sse_kms_encryption(id),
        None => builder,
    })
}

fn unusable(error: object_store::Error) -> OpenError {
    OpenError::bad("bucket_url", format!("cannot be opened with these settings: {error}"))
}

async fn receive(response: GetResult, pieces: &[Range<u64>]) -> Result<Vec<Bytes>, Cause> {
    let (mut chunks, mut chunk) = (response.into_stream(), Bytes::new());
    let mut received = Vec::with_capacity(pieces.len());
    let mut unnoted = 0;
    for piece in pieces {
        let length = (piece.end - piece.start) as usize;
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            if chunk.is_empty() {
                let next = chunks.try_next().await.map_err(cause)?;
                chunk = next.ok_or_else(|| Cause::Unavailable("the response is shorter than announced".to_owned()))?;
                unnoted += chunk.len();
                if unnoted >= STEP_BYTES {
                    unnoted = 0;
                    note_progress();
                }
            }
            bytes.extend_from_slice(&chunk.split_to(chunk.len().min(length - bytes.len())));
        }
        received.push(Bytes::from(bytes));
    }
    while chunk.is_empty() {
        match chunks.try_next().await.map_err(cause)? {
            Some(next) => chunk = next,
            None => return Ok(received),
        }
    }
    Err(Cause::Unavailable("the response is longer than requested".to_owned()))
}

#[async_trait]
impl Store for S3 {
    async fn put(&self, key: &str, parts: &[Bytes]) -> Result<(), Cause> {
        if !self.refuses_crc.load(Ordering::Relaxed) {
            match self.upload(&self.client, key, parts).await {
                // Some stores answer an unknown checksum header with 403.
                Err(Cause::Refused(_) | Cause::Denied(_)) => {}
                outcome => return outcome,
            }
        }
        self.upload(&self.signing_client, key, parts).await?;
        self.refuses_crc.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn get(&self, key: &str, extent: &Extent) -> Result<Vec<Bytes>, Cause> {
        let path = self.path(key)?;
        let options = GetOptions {
            range: extent.span().map(Into::into),
            ..GetOptions::default()
        };
        let response = self.send(0, self.client.get_opts(&path, options)).await?;
        let pieces = extent.within(response.meta.size)?;
        self.deadlines.limit(0, receive(response, &pieces)).await
    }

    async fn list(&self, folder: &str, after: Option<&str>, count: usize) -> Result<Vec<Object>, Cause> {
        let path = self.path(folder)?;
        let mut listing = match after {
            Some(after) => self.client.list_with_offset(Some(&path), &self.path(after)?),
            None => self.client.list(Some(&path)),
        };
        let mut objects = Vec::new();
        while objects.len() < count
            && let Some(meta) = self.send(0, listing.try_next()).await?
        {
            objects.extend(self.key(&meta.location, folder).map(|key| Object {
                key: key.to_owned(),
                size: meta.size,
                modified_ms: meta.last_modified.timestamp_millis(),
            }));
        }
        Ok(objects)
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, Cause> {
        let path = self.path(folder)?;
        let listing = self.send(0, self.client.list_with_delimiter(Some(&path))).await?;
        let keys = listing.common_prefixes.iter().filter_map(|path| self.key(path, folder));
        Ok(keys.map(|key| key[folder.len()..].to_owned()).collect())
    }

    async fn delete(&self, key: &str) -> Result<(), Cause> {
        let path = self.path(key)?;
        self.send(0, self.client.delete(&path)).await
    }
}
