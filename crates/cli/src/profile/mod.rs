//! `klamm profile`: saves a cluster's addresses and login under a name. These commands contact no cluster, and
//! [`crate::target`] decides when a profile applies.

mod settings;
mod store;

use std::path::PathBuf;

use klamm_client::{Secret, Security};
use klamm_security::tls::client_config;
use serde_json::json;

use self::settings::{BOOTSTRAP, HTTP, Settings};
use self::store::Name;
pub use self::store::Store;
use crate::confirm::{Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::target::{self, Target};
use crate::{Common, password};

/// In place of a profile's name, turns off the default profile and `KLAMM_BOOTSTRAP`.
pub const NONE: &str = "none";

#[derive(Clone, Debug)]
pub struct Profile {
    pub name: Name,
    pub bootstrap: String,
    pub http: Option<String>,
    pub security: Security,
}

#[derive(clap::Subcommand)]
pub enum Command {
    /// Save --bootstrap, the contents of --command-config and the other flags as a profile. The default profile does
    /// not change.
    Create(Changes),
    /// Choose the default profile, for all commands and scripts that name no cluster.
    Use {
        /// The profile's name, or `none` to have no default.
        name: String,
    },
    /// List the profiles.
    #[command(alias = "ls")]
    List,
    /// Show which cluster a command would reach from this shell and directory.
    Current,
    /// Show a profile's settings, without secrets.
    #[command(visible_alias = "print", alias = "describe")]
    Show {
        /// The profile's name [default: the current profile].
        name: Option<Name>,
    },
    /// Change a profile. --bootstrap replaces its brokers, and --command-config all of its TLS and SASL settings.
    #[command(visible_alias = "set")]
    Alter {
        #[command(flatten)]
        changes: Changes,
        /// Remove a setting; may be repeated.
        #[arg(long, value_name = "KEY")]
        delete: Vec<String>,
        #[command(flatten)]
        preview: Preview,
    },
    /// Delete a profile. Its cluster is not affected.
    Delete {
        /// The profile's name.
        name: Name,
        #[command(flatten)]
        preview: Preview,
    },
}

#[derive(clap::Args)]
pub struct Changes {
    /// The profile's name.
    name: Name,
    /// The HTTP addresses of the nodes [default: port 7080 on the bootstrap hosts, unless they are this machine].
    #[arg(long, value_name = "HOST:PORT,…")]
    http: Option<String>,
    /// Connect with TLS. For a private CA, add --set ssl.truststore.location=FILE.
    #[arg(long)]
    tls: bool,
    /// Log in as this user, with SCRAM-SHA-256 unless sasl.mechanism is set. The password is read from the terminal, or
    /// else from standard input.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Read the password from the first line of this file.
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// A client property for TLS or SASL; may be repeated. Other users can see a command line, so pass secrets with
    /// --user or --command-config.
    #[arg(long, value_name = "KEY=VALUE", value_parser = settings::setting)]
    set: Vec<(String, String)>,
}

/// The input that may have to wait for a person or a pipe, and is therefore read before the store is locked.
struct Input {
    file: Option<Settings>,
    password: Option<Secret>,
}

impl Changes {
    fn is_empty(&self, common: &Common) -> bool {
        let has_text = [&common.bootstrap, &self.http, &self.user]
            .into_iter()
            .any(Option::is_some);
        !has_text && common.command_config.is_none() && !self.tls && self.set.is_empty()
    }

    async fn input(&self, common: &Common) -> Result<Input, Failure> {
        let file = common
            .command_config
            .as_ref()
            .map(|file| Settings::load(file.path()))
            .transpose()?;
        if self.user.is_none() {
            return Ok(Input { file, password: None });
        }
        let password = password::new(self.password_file.as_deref()).await?;
        if password.reveal().trim() != password.reveal() {
            return Err(Failure::usage(
                "the password starts or ends with white space; pass such a password as sasl.jaas.config in \
                 --command-config",
            ));
        }
        Ok(Input {
            file,
            password: Some(password),
        })
    }

    /// Fails unless the result is a usable profile.
    fn apply(&self, common: &Common, input: &Input, settings: &mut Settings) -> Result<(), Failure> {
        if let Some(file) = &input.file {
            settings.import(file)?;
        }
        for (key, value) in &self.set {
            settings.set(key, value)?;
        }
        for (key, flag) in [(BOOTSTRAP, &common.bootstrap), (HTTP, &self.http)] {
            if let Some(value) = flag {
                settings.set(key, value)?;
            }
        }
        if self.tls {
            settings.enable_tls();
        }
        if let (Some(user), Some(password)) = (&self.user, &input.password) {
            settings.set_login(crate::principal::user_name(user), password.reveal());
        }
        if let Some(files) = settings.resolve(&self.name)?.security.tls_files() {
            client_config(files).map_err(|error| Failure::new(Failure::USAGE, error.into()))?;
        }
        Ok(())
    }
}

pub async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create(changes) => create(common, &changes).await,
        Command::Use { name } => set_default(&name),
        Command::List => list(common),
        Command::Current => current(common),
        Command::Show { name } => show(common, name),
        Command::Alter {
            changes,
            delete,
            preview,
        } => alter(common, &changes, &delete, preview).await,
        Command::Delete { name, preview } => delete(common, &name, preview),
    }
}

async fn create(common: &Common, changes: &Changes) -> Result<(), Failure> {
    let name = &changes.name;
    let store = Store::of_user()?;
    let mut settings = Settings::default();
    changes.apply(common, &changes.input(common).await?, &mut settings)?;
    let writer = store.lock()?;
    if store.path(name).exists() {
        return Err(Failure::usage(format!(
            "profile {name} already exists; change it with `klamm profile alter {name}`"
        )));
    }
    writer.save(name, &settings)?;
    output::note(format_args!(
        "created profile {name}; pass --profile {name}, or make it the default with `klamm profile use {name}`"
    ));
    Ok(())
}

async fn alter(common: &Common, changes: &Changes, deleted: &[String], preview: Preview) -> Result<(), Failure> {
    let name = &changes.name;
    let store = Store::of_user()?;
    store.metadata(name)?;
    if changes.is_empty(common) && deleted.is_empty() {
        return Err(Failure::usage(
            "there is nothing to change; see `klamm profile alter --help`",
        ));
    }
    let input = changes.input(common).await?;
    let writer = store.lock()?;
    let mut settings = store.read(name)?;
    for key in deleted {
        if !settings.delete(key) {
            return Err(Failure::usage(format!("profile {name} has no setting {key}")));
        }
    }
    changes.apply(common, &input, &mut settings)?;
    if preview.is_dry_run() {
        let action = format!("save profile {name} with {}", lines(&settings).join(", "));
        return print_dry_run(common, &[action]);
    }
    writer.save(name, &settings)?;
    output::note(format_args!("changed profile {name}"));
    if common.bootstrap.is_some() && settings.without_secrets().len() > 1 {
        output::note(format_args!(
            "note: the new brokers get the profile's other settings; check them with `klamm profile show {name}`"
        ));
    }
    Ok(())
}

fn delete(common: &Common, name: &Name, preview: Preview) -> Result<(), Failure> {
    let store = Store::of_user()?;
    store.metadata(name)?;
    if preview.is_dry_run() {
        return print_dry_run(common, &[format!("delete profile {name}")]);
    }
    let writer = store.lock()?;
    if store.default_name()?.as_ref() == Some(name) {
        writer.set_default(None)?;
        output::note("there is no default profile now");
    }
    writer.delete(name)?;
    output::note(format_args!("deleted profile {name}"));
    Ok(())
}

fn set_default(name: &str) -> Result<(), Failure> {
    let store = Store::of_user()?;
    let writer = store.lock()?;
    if name == NONE {
        writer.set_default(None)?;
        output::note("there is no default profile now");
        return Ok(());
    }
    let name: Name = name.parse().map_err(Failure::usage)?;
    let bootstrap = store.read(&name)?.resolve(&name)?.bootstrap;
    writer.set_default(Some(&name))?;
    output::note(format_args!(
        "the default profile is {name}: commands and scripts that name no cluster now reach {bootstrap}"
    ));
    Ok(())
}

fn list(common: &Common) -> Result<(), Failure> {
    let store = Store::of_user()?;
    let default = store.default_name()?;
    let mut rows = Vec::new();
    for name in store.names()? {
        // One broken profile must not hide the others.
        let profile = store.read(&name).and_then(|settings| settings.resolve(&name));
        let profile = profile
            .as_ref()
            .inspect_err(|failure| output::note(format_args!("warning: {failure}")))
            .ok();
        rows.push(json!({
            "name": name,
            "default": default.as_ref() == Some(&name),
            "bootstrap": profile.map(|profile| &profile.bootstrap),
            "protocol": profile.map(|profile| profile.security.protocol().to_string()),
            "user": profile.and_then(|profile| profile.security.user_and_password()).map(|(user, _)| user),
        }));
    }
    output::print(common.output, &rows, |rows| {
        let headings = ["PROFILE", "DEFAULT", "BOOTSTRAP", "PROTOCOL", "USER"];
        Table::of(rows, &headings, &["name", "default", "bootstrap", "protocol", "user"]).to_string()
    })
}

fn current(common: &Common) -> Result<(), Failure> {
    let common = common.with_target()?;
    let name = common.selected_profile().map(|profile| &profile.name);
    let value = json!({"profile": name, "bootstrap": common.bootstrap()});
    output::print(common.output, &value, |_| match &common.target {
        Some(target) => target.to_string(),
        None => format!("no profile ({})", common.bootstrap()),
    })
}

fn show(common: &Common, name: Option<Name>) -> Result<(), Failure> {
    let name = match name {
        Some(name) => name,
        None => match target::select(common)? {
            Some(Target::Profile(profile)) => profile.name,
            _ => {
                return Err(Failure::usage(
                    "no profile applies here; name one from `klamm profile list`",
                ));
            }
        },
    };
    let store = Store::of_user()?;
    let settings = store.read(&name)?;
    let path = store.path(&name).display().to_string();
    let value = json!({"name": name, "file": path, "settings": settings.without_secrets()});
    output::print(common.output, &value, |_| {
        format!("# {path}\n{}", lines(&settings).join("\n"))
    })
}

fn lines(settings: &Settings) -> Vec<String> {
    let pairs = settings.without_secrets().into_iter();
    pairs.map(|(key, value)| format!("{key}={value}")).collect()
}
