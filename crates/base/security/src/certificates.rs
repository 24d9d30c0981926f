//! TLS configurations from files that may be replaced: new connections use the new files, and open ones go on.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use x509_cert::der::Decode;

use crate::store;
use crate::tls::{ServerFiles, StoreOptions, TlsError, server_config};

/// How often the files are looked at.
const INTERVAL: Duration = Duration::from_secs(5);

/// What tells that a file was replaced. `None`: it can't be read.
type Stamp = Option<(SystemTime, u64)>;

type Read<C> = dyn Fn() -> Result<Arc<C>, TlsError> + Send + Sync;

/// A configuration, and the files that it comes from.
pub struct Certificates<C = ServerConfig> {
    files: Stores,
    read: Box<Read<C>>,
    current: ArcSwap<Current<C>>,
}

pub(crate) struct Stores {
    /// The keystore, followed by the truststore if there is one.
    pub paths: Vec<PathBuf>,
    pub options: StoreOptions,
}

/// The certificate chain of a keystore. Opening a store is slow by design, so it is read again only after a change.
#[derive(Debug)]
pub struct CachedChain {
    files: ServerFiles,
    last: ArcSwapOption<(Stamp, Vec<CertificateDer<'static>>)>,
}

impl CachedChain {
    pub fn new(files: ServerFiles) -> CachedChain {
        CachedChain {
            files,
            last: ArcSwapOption::empty(),
        }
    }

    /// The current chain; empty if the keystore cannot be read. Blocking.
    pub fn read(&self) -> Vec<CertificateDer<'static>> {
        let stamp = stamp(&self.files.keystore);
        if let Some(last) = self.last.load_full().filter(|last| last.0 == stamp) {
            return last.1.clone();
        }
        let Ok(chain) = store::chain(&self.files.keystore, &self.files.options) else {
            return Vec::new();
        };
        self.last.store(Some(Arc::new((stamp, chain.clone()))));
        chain
    }
}

/// The earliest expiry among the certificates of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    pub file: PathBuf,
    pub unix_seconds: u64,
}

struct Current<C> {
    config: Arc<C>,
    expiries: Vec<Expiry>,
    /// The files as they were when they were last read.
    stamps: Vec<Stamp>,
    /// Whether files that could not be used may become usable without a change.
    again: bool,
}

impl Certificates {
    /// Those of a server.
    ///
    /// # Errors
    /// A file is missing, is not valid, or doesn't fit to the others.
    pub fn of_server(files: ServerFiles) -> Result<Certificates, TlsError> {
        let paths = [Some(&files.keystore), files.truststore.as_ref()];
        let paths = paths.into_iter().flatten().cloned().collect();
        let options = files.options.clone();
        Certificates::of_stores(Stores { paths, options }, move || server_config(&files))
    }
}

impl<C: Send + Sync + 'static> Certificates<C> {
    /// `read` makes the configuration from the files.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn new(
        paths: Vec<PathBuf>,
        read: impl Fn() -> Result<Arc<C>, TlsError> + Send + Sync + 'static,
    ) -> Result<Certificates<C>, TlsError> {
        let options = StoreOptions::default();
        Certificates::of_stores(Stores { paths, options }, read)
    }

    pub(crate) fn of_stores(
        files: Stores,
        read: impl Fn() -> Result<Arc<C>, TlsError> + Send + Sync + 'static,
    ) -> Result<Certificates<C>, TlsError> {
        // Taken first: a file that is replaced meanwhile is read again.
        let stamps = stamps(&files);
        let config = read()?;
        let expiries = expiries(&files);
        Ok(Certificates {
            files,
            read: Box::new(read),
            current: ArcSwap::from_pointee(Current {
                config,
                expiries,
                stamps,
                again: false,
            }),
        })
    }

    /// The configuration for the next connection.
    pub fn config(&self) -> Arc<C> {
        Arc::clone(&self.current.load().config)
    }

    /// When the certificates in use expire. A replacement that could not be loaded does not count.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.current.load().expiries.clone()
    }

    /// Reads the files again whenever they have changed. It never ends; stop it by dropping the future.
    pub async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let here = Arc::clone(&self);
            // The disk may be slow.
            let _ = tokio::task::spawn_blocking(move || here.refresh()).await;
        }
    }

    /// Files that can't be used are reported, and the former ones stay in use.
    fn refresh(&self) {
        let (before, stamps) = (self.current.load_full(), stamps(&self.files));
        let replaced = stamps != before.stamps;
        if !replaced && !before.again {
            return;
        }
        let keystore = self.files.paths.first().map(|path| path.display());
        let current = match (self.read)() {
            Ok(config) => {
                tracing::info!(
                    keystore = keystore.map(tracing::field::display),
                    "new connections use the new certificate"
                );
                Current {
                    config,
                    expiries: expiries(&self.files),
                    stamps,
                    again: false,
                }
            }
            Err(error) => {
                if replaced {
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::error!(
                        %error, cause, "the new certificate can't be used; keeping the previous certificate"
                    );
                }
                Current {
                    config: Arc::clone(&before.config),
                    expiries: before.expiries.clone(),
                    stamps,
                    again: matches!(error, TlsError::Read(..) | TlsError::NotValidYet(_)),
                }
            }
        };
        self.current.store(Arc::new(current));
    }
}

fn expiries(files: &Stores) -> Vec<Expiry> {
    let stores = files.paths.iter().zip([store::chain, store::trusted]);
    stores
        .filter_map(|(file, read)| expiry(file, &read(file, &files.options).ok()?))
        .collect()
}

fn expiry(file: &Path, certificates: &[CertificateDer<'_>]) -> Option<Expiry> {
    let parsed = certificates
        .iter()
        .filter_map(|der| x509_cert::Certificate::from_der(der).ok());
    let ends = parsed.map(|certificate| certificate.tbs_certificate().validity().not_after.to_unix_duration());
    Some(Expiry {
        file: file.to_owned(),
        unix_seconds: ends.min()?.as_secs(),
    })
}

fn stamps(files: &Stores) -> Vec<Stamp> {
    files
        .paths
        .iter()
        .chain(&files.options.key_file)
        .map(|path| stamp(path))
        .collect()
}

fn stamp(path: &Path) -> Stamp {
    let file = std::fs::metadata(path).ok()?;
    Some((file.modified().ok()?, file.len()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::tls::ClientAuth;

    #[test]
    fn a_replaced_file_counts_if_it_can_be_used() {
        let folder = tempfile::tempdir().unwrap();
        let keystore = folder.path().join("node.pem");
        let write = |name: &str| {
            let key = KeyPair::generate().unwrap();
            let certificate = CertificateParams::new([name.to_owned()]).unwrap().self_signed(&key);
            std::fs::write(&keystore, key.serialize_pem() + &certificate.unwrap().pem()).unwrap();
        };
        // The names differ in length, and so do the files: two writes may fall into one tick of the file system.
        write("a.example");
        let files = ServerFiles {
            keystore: keystore.clone(),
            truststore: None,
            client_auth: ClientAuth::None,
            options: Default::default(),
        };
        let certificates = Certificates::of_server(files).unwrap();
        let refreshed = || {
            certificates.refresh();
            certificates.config()
        };
        let first = certificates.config();
        assert!(Arc::ptr_eq(&refreshed(), &first), "nothing has changed");
        write("a-longer-name.example");
        let second = refreshed();
        assert!(!Arc::ptr_eq(&second, &first));
        std::fs::write(&keystore, "half a file").unwrap();
        assert!(Arc::ptr_eq(&refreshed(), &second));
        std::fs::remove_file(&keystore).unwrap();
        assert!(Arc::ptr_eq(&refreshed(), &second));
        write("b.example");
        assert!(!Arc::ptr_eq(&refreshed(), &second));
    }

    #[test]
    fn a_separate_key_may_be_replaced_after_its_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let (keystore, key_file) = (folder.path().join("tls.crt"), folder.path().join("tls.key"));
        let certify = |key: &KeyPair| {
            let certificate = CertificateParams::default().self_signed(key).unwrap();
            std::fs::write(&keystore, certificate.pem()).unwrap();
        };
        let (old, new) = (
            KeyPair::generate().unwrap(),
            KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap(),
        );
        certify(&old);
        std::fs::write(&key_file, old.serialize_pem()).unwrap();
        let options = StoreOptions {
            key_file: Some(key_file.clone()),
            ..StoreOptions::default()
        };
        let files = ServerFiles {
            keystore: keystore.clone(),
            truststore: None,
            client_auth: ClientAuth::None,
            options,
        };
        let certificates = Certificates::of_server(files).unwrap();
        let first = certificates.config();
        certify(&new);
        certificates.refresh();
        assert!(
            Arc::ptr_eq(&certificates.config(), &first),
            "the old key does not match"
        );
        std::fs::write(&key_file, new.serialize_pem()).unwrap();
        certificates.refresh();
        assert!(!Arc::ptr_eq(&certificates.config(), &first));
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_is_used_later() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.pem");
        let readings = AtomicUsize::new(0);
        let read = move || match readings.fetch_add(1, Ordering::Relaxed) {
            1 => Err(TlsError::NotValidYet(PathBuf::new())),
            reading => Ok(Arc::new(reading)),
        };
        let certificates = Certificates::new(vec![path.clone()], read).unwrap();
        std::fs::write(path, "replaced").unwrap();
        let refreshed = [(); 3].map(|()| {
            certificates.refresh();
            *certificates.config()
        });
        assert_eq!(refreshed, [0, 2, 2]);
    }

    #[test]
    fn the_expiry_is_the_earliest_of_the_chain_in_use() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = KeyPair::generate().unwrap();
        let until = |year| {
            let mut params = CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            params.self_signed(&key).unwrap().pem()
        };
        std::fs::write(&file, key.serialize_pem() + &until(2040) + &until(2030)).unwrap();
        let files = ServerFiles {
            keystore: file.path().to_owned(),
            truststore: None,
            client_auth: ClientAuth::None,
            options: Default::default(),
        };
        let certificates = Certificates::of_server(files).unwrap();
        // The first replacement lacks its key, so the old chain stays in use.
        for (text, unix_seconds) in [
            (until(2040), 1_893_456_000),
            (key.serialize_pem() + &until(2040), 2_208_988_800),
        ] {
            std::fs::write(&file, text).unwrap();
            certificates.refresh();
            let file = file.path().to_owned();
            assert_eq!(certificates.expiries(), [Expiry { file, unix_seconds }]);
        }
    }
}
