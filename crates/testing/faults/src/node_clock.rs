//! Gives a node its own wall clock through libfaketime. The machine's clock and the monotonic clock never change.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

/// Returns the path of libfaketime, if the library is installed and `program` can load it.
pub fn faketime_for(program: &Path) -> anyhow::Result<PathBuf> {
    // A dynamically linked program names its loader in its first page.
    let mut head = Vec::new();
    File::open(program)?.take(4096).read_to_end(&mut head)?;
    ensure!(
        String::from_utf8_lossy(&head).contains("/ld-"),
        "needs a dynamically linked klamm"
    );
    let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [debian.as_str(), "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let paths = folders.map(|folder| Path::new(folder).join("faketime/libfaketimeMT.so.1"));
    paths
        .into_iter()
        .find(|path| path.exists())
        .context("needs libfaketime")
}

/// Creates the clock of the node with this data directory. Returns the prefix for the node's command line.
pub fn install(program: &Path, data: &Path) -> anyhow::Result<Vec<OsString>> {
    fs::create_dir_all(data).with_context(|| format!("creating {}", data.display()))?;
    set(data, 0)?;
    Ok(vec![
        "env".into(),
        format!("LD_PRELOAD={}", faketime_for(program)?.display()).into(),
        format!("FAKETIME_TIMESTAMP_FILE={}", data.with_extension("clock").display()).into(),
        "FAKETIME_CACHE_DURATION=1".into(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
        "FAKETIME_DISABLE_SHM=1".into(),
        "NO_FAKE_STAT=1".into(),
    ])
}

/// Sets the clock's offset from the real time. The node sees the change within two seconds.
pub fn set(data: &Path, offset_seconds: i64) -> anyhow::Result<()> {
    let draft = data.with_extension("clock-new");
    fs::write(&draft, format!("{offset_seconds:+}\n"))
        .and_then(|()| fs::rename(&draft, data.with_extension("clock")))
        .context("setting a node's clock")
}
