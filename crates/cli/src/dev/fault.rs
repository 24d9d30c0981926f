//! The faults that signals can't make: a node is cut off, or its disk is full. The node simulates them itself, and only if
//! it was started with `--dev-faults`: then `klamm dev` names the fault in a line on its standard input, and the node repeats
//! the line on its standard output once it is so.

use std::io::{BufRead, Write};

use anyhow::Context;
use klamm_broker::space;
use klamm_transport::cut;

/// What a node simulates. It has one fault at a time, and none after a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    Cut,
    Full,
}

impl Fault {
    pub fn name(self) -> &'static str {
        match self {
            Fault::None => "none",
            Fault::Cut => "cut",
            Fault::Full => "full",
        }
    }

    pub fn named(name: &str) -> Option<Fault> {
        let all = [Fault::None, Fault::Cut, Fault::Full];
        all.into_iter().find(|fault| fault.name() == name)
    }

    /// What is said of a node with this fault.
    pub fn told(self) -> &'static str {
        match self {
            Fault::None => "is not cut off and has free disk space",
            Fault::Cut => "is cut off",
            Fault::Full => "has a full disk",
        }
    }
}

/// In a node: simulates what `klamm dev` asks for, from now on.
pub fn obey() -> anyhow::Result<()> {
    let work = || {
        let lines = std::io::stdin().lock().lines().map_while(Result::ok);
        for fault in lines.filter_map(|line| Fault::named(&line)) {
            match fault {
                Fault::Cut => cut::cut_off(),
                Fault::None | Fault::Full => cut::reconnect(),
            }
            space::pretend_full(fault == Fault::Full);
            tracing::info!("simulated for klamm dev: this node {}", fault.told());
            // An error means that `klamm dev` has ended, and this node ends with it.
            let _ = writeln!(std::io::stdout(), "{}", fault.name());
        }
    };
    let thread = std::thread::Builder::new().name("klamm-dev-faults".to_owned());
    thread
        .spawn(work)
        .map(drop)
        .context("listening for commands from klamm dev")
}
