//! Chooses the cluster that a command talks to.
//!
//! The variables and the default profile apply only if neither the command line nor the directory points to a cluster.
//! Otherwise a script for a development cluster could reach production.

use std::fmt;
use std::path::Path;

use clap::ArgMatches;
use klamm_node::config::{BOOTSTRAP_VARIABLE, PROFILE_VARIABLE};

use crate::dev::DEFAULT_FOLDER;
use crate::failure::Failure;
use crate::profile::{NONE, Profile, Store};
use crate::{Common, output};

/// The ids and names of the flags that point to a cluster without naming its brokers.
const ADDRESS_FLAGS: [(&str, &str); 4] = [
    ("command_config", "--command-config"),
    ("http", "--http"),
    ("folder", "--in"),
    ("registry", "--registry"),
];

/// A cluster that a profile or `KLAMM_BOOTSTRAP` names.
#[derive(Clone, Debug)]
pub enum Target {
    Profile(Box<Profile>),
    Variable(String),
}

impl Target {
    pub fn bootstrap(&self) -> &str {
        match self {
            Target::Profile(profile) => &profile.bootstrap,
            Target::Variable(bootstrap) => bootstrap,
        }
    }

    /// The source of the address, for messages.
    pub fn source(&self) -> String {
        match self {
            Target::Profile(profile) => format!("profile {}", profile.name),
            Target::Variable(_) => BOOTSTRAP_VARIABLE.to_owned(),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.source(), self.bootstrap())
    }
}

/// The first of [`ADDRESS_FLAGS`] on the command line.
pub fn address_flag(matches: &ArgMatches) -> Option<&'static str> {
    if let Some((_, inner)) = matches.subcommand() {
        return address_flag(inner);
    }
    let given = ADDRESS_FLAGS
        .iter()
        .find(|(id, _)| matches.ids().any(|given| given == id));
    given.map(|(_, name)| *name)
}

/// Returns `None` if the flags name the brokers, or if the command goes to the local cluster.
pub fn select(common: &Common) -> Result<Option<Target>, Failure> {
    let variable = |name| {
        let value = std::env::var_os(name).filter(|value| !value.is_empty());
        value.map(|value| value.to_string_lossy().into_owned())
    };
    let profile_variable = variable(PROFILE_VARIABLE);
    let bootstrap_variable = variable(BOOTSTRAP_VARIABLE);
    let sources = Sources {
        profile_flag: common.profile.as_deref(),
        flags_name_brokers: common.given_bootstrap().is_some(),
        has_command_config: common.command_config.is_some(),
        address_flag: common.address_flag,
        // A stopped or starting cluster counts too: a crash of `klamm dev` must not redirect the rest of a script.
        has_dev_folder: Path::new(DEFAULT_FOLDER).is_dir(),
        profile_variable: profile_variable.as_deref(),
        bootstrap_variable: bootstrap_variable.as_deref(),
        has_default: Store::of_user().is_ok_and(|store| store.has_default()),
    };
    let name = match choose(&sources).map_err(Failure::usage)? {
        Choice::Flags => None,
        Choice::Ignore { source, reason } => {
            let brokers = common.bootstrap();
            output::note(format_args!(
                "note: using {brokers} and ignoring {source}, because {reason}"
            ));
            None
        }
        Choice::Bootstrap(bootstrap) => return Ok(Some(Target::Variable(bootstrap.to_owned()))),
        Choice::Profile(name) => Some(name.parse().map_err(Failure::usage)?),
        Choice::DefaultProfile => Store::of_user()?.default_name()?,
    };
    let Some(name) = name else { return Ok(None) };
    let profile = Store::of_user()?.read(&name)?.resolve(&name)?;
    Ok(Some(Target::Profile(Box::new(profile))))
}

#[derive(Default)]
struct Sources<'a> {
    profile_flag: Option<&'a str>,
    flags_name_brokers: bool,
    has_command_config: bool,
    address_flag: Option<&'a str>,
    has_dev_folder: bool,
    profile_variable: Option<&'a str>,
    bootstrap_variable: Option<&'a str>,
    has_default: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Choice<'a> {
    /// The flags decide, and default to the local cluster.
    Flags,
    /// The same, although the user may expect `source` to apply.
    Ignore {
        source: &'static str,
        reason: String,
    },
    Profile(&'a str),
    DefaultProfile,
    Bootstrap(&'a str),
}

fn choose<'a>(sources: &Sources<'a>) -> Result<Choice<'a>, &'static str> {
    match sources.profile_flag {
        Some(NONE) => return Ok(Choice::Flags),
        Some(_) if sources.flags_name_brokers || sources.has_command_config => {
            return Err(
                "--profile cannot be combined with --bootstrap or --command-config, because a profile's login \
                        belongs to its own brokers",
            );
        }
        Some(name) => return Ok(Choice::Profile(name)),
        None if sources.flags_name_brokers => return Ok(Choice::Flags),
        None => {}
    }
    let (source, choice) = match (sources.profile_variable, sources.bootstrap_variable) {
        (Some(NONE), None) => return Ok(Choice::Flags),
        (Some(NONE), Some(_)) => {
            let reason = format!("{PROFILE_VARIABLE} is {NONE}");
            return Ok(Choice::Ignore {
                source: BOOTSTRAP_VARIABLE,
                reason,
            });
        }
        (Some(_), Some(_)) => (
            "KLAMM_PROFILE and KLAMM_BOOTSTRAP",
            Err("KLAMM_PROFILE and KLAMM_BOOTSTRAP are both set: unset one, or pass --profile or --bootstrap"),
        ),
        (Some(name), None) => (PROFILE_VARIABLE, Ok(Choice::Profile(name))),
        (None, Some(bootstrap)) => (BOOTSTRAP_VARIABLE, Ok(Choice::Bootstrap(bootstrap))),
        (None, None) if sources.has_default => ("the default profile", Ok(Choice::DefaultProfile)),
        (None, None) => return Ok(Choice::Flags),
    };
    let reason = match sources.address_flag {
        Some(flag) => format!("{flag} is given"),
        None if sources.has_dev_folder => format!("this directory contains {DEFAULT_FOLDER}"),
        None => return choice,
    };
    Ok(Choice::Ignore { source, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ignored(sources: &Sources<'_>) -> Option<&'static str> {
        match choose(sources) {
            Ok(Choice::Ignore { source, .. }) => Some(source),
            _ => None,
        }
    }

    #[test]
    fn each_source_outranks_the_previous_one() {
        let mut sources = Sources::default();
        assert_eq!(choose(&sources), Ok(Choice::Flags));
        sources.has_default = true;
        assert_eq!(choose(&sources), Ok(Choice::DefaultProfile));
        sources.bootstrap_variable = Some("a:1");
        assert_eq!(choose(&sources), Ok(Choice::Bootstrap("a:1")));
        sources.profile_variable = Some(NONE);
        assert_eq!(ignored(&sources), Some(BOOTSTRAP_VARIABLE));
        sources.profile_variable = Some("staging");
        assert!(choose(&sources).unwrap_err().contains("both set"));
        sources.bootstrap_variable = None;
        assert_eq!(choose(&sources), Ok(Choice::Profile("staging")));
        sources.has_dev_folder = true;
        assert_eq!(ignored(&sources), Some(PROFILE_VARIABLE));
        sources.profile_flag = Some("production");
        assert_eq!(choose(&sources), Ok(Choice::Profile("production")));
        sources.has_command_config = true;
        assert!(choose(&sources).unwrap_err().contains("cannot be combined"));
        sources.profile_flag = Some(NONE);
        assert_eq!(choose(&sources), Ok(Choice::Flags));
    }

    #[test]
    fn nothing_redirects_a_command_that_points_to_a_cluster() {
        // At least one of the three highest bits is set.
        for bits in 0b001_000..=0b111_111 {
            let has = |bit: u8| (bits >> bit) & 1 == 1;
            let sources = Sources {
                has_default: has(0),
                bootstrap_variable: has(1).then_some("a:1"),
                profile_variable: has(2).then_some("production"),
                has_dev_folder: has(3),
                address_flag: has(4).then_some("--http"),
                flags_name_brokers: has(5),
                ..Sources::default()
            };
            assert!(
                matches!(choose(&sources), Ok(Choice::Flags | Choice::Ignore { .. })),
                "{bits:06b}"
            );
        }
    }

    #[test]
    fn address_flags_are_found_at_any_position() {
        for (line, expected) in [
            ("klamm topic why orders", None),
            ("klamm --command-config file topic list", Some("--command-config")),
            ("klamm cluster upgrade --http a:1", Some("--http")),
            ("klamm verify --in folder", Some("--in")),
            ("klamm schema delete orders-value --registry a:1", Some("--registry")),
        ] {
            let matches = crate::parser().try_get_matches_from(line.split(' ')).unwrap();
            assert_eq!(address_flag(&matches), expected, "{line}");
        }
    }
}
