//! `klamm install-kafka-commands`: creates the links, and optionally a `server.properties` to start from.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};

use super::server::this_program;
use super::{Outcome, TOOLS};
use crate::output;

#[derive(clap::Args)]
pub struct Args {
    /// The directory for the links, such as bin or /usr/local/bin. Each command gets one link with .sh and one without.
    dir: PathBuf,
    /// Also write a single-node server.properties to this directory, unless the file exists.
    #[arg(long, value_name = "DIR")]
    config_dir: Option<PathBuf>,
    /// Replace existing commands, such as Kafka's own scripts or links to another binary.
    #[arg(long)]
    force: bool,
}

pub fn run(args: &Args) -> Outcome {
    link(args)?;
    output::note(format_args!(
        "installed {} commands in {}",
        TOOLS.len(),
        args.dir.display()
    ));
    if let Some(directory) = &args.config_dir {
        let path = directory.join("server.properties");
        fs::create_dir_all(directory)
            .and_then(|()| write_properties(&path))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn link(args: &Args) -> anyhow::Result<()> {
    let program = this_program()?;
    let paths = TOOLS
        .iter()
        .flat_map(|(name, _)| [args.dir.join(name), args.dir.join(format!("{name}.sh"))]);
    let missing: Vec<_> = paths
        .filter(|path| !fs::canonicalize(path).is_ok_and(|target| target == program))
        .collect();
    for taken in missing.iter().filter(|path| path.symlink_metadata().is_ok()) {
        ensure!(
            args.force,
            "{} already exists; use --force to replace it",
            taken.display()
        );
        fs::remove_file(taken).with_context(|| format!("removing {}", taken.display()))?;
    }
    fs::create_dir_all(&args.dir).with_context(|| format!("creating {}", args.dir.display()))?;
    missing
        .iter()
        .try_for_each(|path| symlink(&program, path).with_context(|| format!("creating {}", path.display())))
}

fn write_properties(path: &Path) -> std::io::Result<()> {
    match fs::File::create_new(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => output::note(format_args!("kept {}", path.display())),
        file => {
            file?.write_all(include_bytes!("server.properties"))?;
            output::note(format_args!("wrote {}", path.display()));
        }
    }
    Ok(())
}
