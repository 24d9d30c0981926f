//! The profiles on disk: one private file for each profile, and one file with the default profile's name.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{env, fmt};

use anyhow::Context;
use klamm_text::Encodings;

use super::NONE;
use super::settings::Settings;
use crate::failure::Failure;

const NAME_BYTES_MAX: usize = 64;
const SUFFIX: &str = ".properties";

/// A profile's name, which is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Name(String);

impl std::str::FromStr for Name {
    type Err = String;

    fn from_str(text: &str) -> Result<Name, String> {
        if text == NONE {
            return Err(format!("the name {NONE} is reserved: it selects no profile"));
        }
        let is_valid = text.len() <= NAME_BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && text
                .chars()
                .all(|one| one.is_ascii_alphanumeric() || "._-".contains(one));
        if !is_valid {
            return Err(format!(
                "\"{text:.100}\" is not a profile name: use up to {NAME_BYTES_MAX} letters, digits, dots, dashes and \
                 underscores, and start with a letter or digit"
            ));
        }
        Ok(Name(text.to_owned()))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub struct Store {
    directory: PathBuf,
}

/// The right to change the store. Readers need no lock, because files are replaced atomically.
pub struct Writer<'a> {
    store: &'a Store,
    locked_directory: File,
}

impl Store {
    pub fn of_user() -> Result<Store, Failure> {
        let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
        let base = base.ok_or_else(|| Failure::usage("profiles need an absolute path in HOME or XDG_CONFIG_HOME"))?;
        Ok(Store {
            directory: base.join("klamm/profiles"),
        })
    }

    pub fn path(&self, name: &Name) -> PathBuf {
        self.directory.join(format!("{name}{SUFFIX}"))
    }

    fn default_path(&self) -> PathBuf {
        self.directory.join("default")
    }

    /// An inaccessible directory has no default, because services often run with another user's `HOME`.
    pub fn has_default(&self) -> bool {
        self.default_path().exists()
    }

    pub fn default_name(&self) -> Result<Option<Name>, Failure> {
        let path = self.default_path();
        let name = match klamm_text::read(&path, Encodings::Utf8) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => Err(error.to_string()),
            Ok(text) => text.trim().parse(),
        };
        name.map(Some).map_err(|reason| {
            let path = path.display();
            Failure::usage(format!(
                "reading {path}: {reason}; choose a default with `klamm profile use`"
            ))
        })
    }

    pub fn names(&self) -> anyhow::Result<Vec<Name>> {
        let doing = || format!("listing {}", self.directory.display());
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(doing)?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let file = entry.with_context(doing)?.file_name();
            names.extend(
                file.to_str()
                    .and_then(|file| file.strip_suffix(SUFFIX)?.parse::<Name>().ok()),
            );
        }
        names.sort();
        Ok(names)
    }

    /// Fails if there is no such profile.
    pub fn metadata(&self, name: &Name) -> Result<fs::Metadata, Failure> {
        let path = self.path(name);
        match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Failure::usage(format!(
                "profile {name} does not exist; `klamm profile list` shows the profiles"
            ))),
            metadata => Ok(metadata.with_context(|| format!("reading {}", path.display()))?),
        }
    }

    pub fn read(&self, name: &Name) -> Result<Settings, Failure> {
        let path = self.path(name);
        if self.metadata(name)?.permissions().mode() & 0o077 != 0 {
            let path = path.display();
            return Err(Failure::usage(format!(
                "other users have access to profile {name}; run `chmod 600 {path}`"
            )));
        }
        Ok(Settings::load(&path)?)
    }

    pub fn lock(&self) -> anyhow::Result<Writer<'_>> {
        let doing = || format!("opening {}", self.directory.display());
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)
            .with_context(doing)?;
        let locked_directory = File::open(&self.directory).with_context(doing)?;
        // NFS cannot lock a directory. There, the later of two concurrent changes wins.
        let _ = locked_directory.lock();
        Ok(Writer {
            store: self,
            locked_directory,
        })
    }
}

impl Writer<'_> {
    pub fn save(&self, name: &Name, settings: &Settings) -> anyhow::Result<()> {
        self.replace(&self.store.path(name), &settings.to_text())
    }

    pub fn delete(&self, name: &Name) -> anyhow::Result<()> {
        self.remove(&self.store.path(name))
    }

    pub fn set_default(&self, name: Option<&Name>) -> anyhow::Result<()> {
        let path = self.store.default_path();
        match name {
            Some(name) => self.replace(&path, &format!("{name}\n")),
            None => self.remove(&path),
        }
    }

    fn replace(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        let temporary = self
            .store
            .directory
            .join(format!(".new-{:016x}", rand::random::<u64>()));
        let write = || {
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&temporary)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, path)?;
            self.locked_directory.sync_all()
        };
        let written = write().inspect_err(|_| drop(fs::remove_file(&temporary)));
        written.with_context(|| format!("writing {}", path.display()))
    }

    fn remove(&self, path: &Path) -> anyhow::Result<()> {
        match fs::remove_file(path).and_then(|()| self.locked_directory.sync_all()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("deleting {}", path.display())),
        }
    }
}
