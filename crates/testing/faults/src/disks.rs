//! `klamm-faults disks`: lends emulated disks to a benchmark, which starts its own nodes.

use std::path::PathBuf;

use anyhow::Context;
use klamm_faults::Environment;
use klamm_faults::disk::Disk;

#[derive(clap::Args)]
pub struct DisksArgs {
    /// The mount points. Each disk keeps its content in a sibling directory.
    #[arg(required = true)]
    folders: Vec<PathBuf>,
    #[command(flatten)]
    environment: Environment,
}

/// Answers each line of standard input with the total bytes written so far, and unmounts the disks when the input ends.
pub fn serve(args: &DisksArgs) -> anyhow::Result<()> {
    let mut disks = Vec::new();
    for folder in &args.folders {
        std::fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
        let disk = Disk::mount(&folder.with_extension("disk"), folder)?;
        disk.limit(args.environment.disk().unwrap_or_default())?;
        disks.push(disk);
    }
    for line in std::io::stdin().lines() {
        line.context("reading standard input")?;
        crate::put(&format!("{}\n", disks.iter().map(Disk::written_bytes).sum::<u64>()))?;
    }
    Ok(())
}
