//! The disks and the bucket of a development cluster, which `storage.json` remembers for later runs.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use klamm_bucket::Url;
use serde::{Deserialize, Serialize};

use super::layout::Folder;

pub const DISKS_MAX: u16 = 9;

/// Records reach the bucket and leave the disks within seconds, so that there is something to watch.
const QUICK_TIERING: [&str; 2] = ["tier_upload_interval_ms=5000", "retention_check_interval_ms=2000"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storage {
    /// The data directories of each node.
    pub disks: u16,
    pub has_bucket: bool,
}

impl Storage {
    const PLAIN: Storage = Storage {
        disks: 1,
        has_bucket: false,
    };

    pub fn read(folder: &Folder) -> anyhow::Result<Storage> {
        let path = file(folder);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Storage::PLAIN),
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    /// Makes this the cluster's storage. A cluster can gain disks, but would lose replicas with them.
    pub fn write(self, folder: &Folder) -> anyhow::Result<()> {
        let present = Storage::read(folder)?;
        ensure!(
            self.disks >= present.disks,
            "the nodes in {} have {} disks each, not {}: choose another directory with --in, or remove this one",
            folder.path().display(),
            present.disks,
            self.disks
        );
        if self == present {
            return Ok(());
        }
        let path = file(folder);
        let text = serde_json::to_string_pretty(&self)? + "\n";
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    }

    /// The settings of one node. Creates the node's further directories.
    pub fn settings(self, folder: &Folder, node: i32) -> anyhow::Result<Vec<String>> {
        let (mut settings, mut directories) = (Vec::new(), Vec::new());
        for disk in 2..=self.disks {
            let path = folder.node(node).join(format!("data-{disk}"));
            let created = std::fs::create_dir_all(&path).and_then(|()| std::fs::canonicalize(&path));
            let path = created.with_context(|| format!("creating {}", path.display()))?;
            directories.push(path.display().to_string());
        }
        if !directories.is_empty() {
            settings.push(format!("more_data_dirs={}", directories.join(",")));
        }
        if self.has_bucket {
            let url = Url::of_folder(&std::fs::canonicalize(folder.path())?.join("bucket"))?;
            settings.push(format!("bucket_url={url}"));
            settings.extend(QUICK_TIERING.map(str::to_owned));
        }
        Ok(settings)
    }
}

fn file(folder: &Folder) -> PathBuf {
    folder.path().join("storage.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_keeps_its_disks_and_its_bucket() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, root) = (Folder::new(dir.path()), dir.path().canonicalize().unwrap());
        assert_eq!(Storage::read(&folder).unwrap().settings(&folder, 1).unwrap(), [""; 0]);
        let storage = Storage {
            disks: 2,
            has_bucket: true,
        };
        storage.write(&folder).unwrap();
        assert_eq!(
            Storage::read(&folder).unwrap().settings(&folder, 3).unwrap()[..2],
            [
                format!("more_data_dirs={}/node-3/data-2", root.display()),
                format!("bucket_url=file://{}/bucket", root.display())
            ]
        );
        let error = Storage::PLAIN.write(&folder).unwrap_err().to_string();
        assert!(error.contains("have 2 disks each, not 1"), "{error}");
    }
}
