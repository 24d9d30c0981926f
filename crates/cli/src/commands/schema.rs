//! `klamm schema`: lists, shows, registers, checks and deletes the schemas of a registry.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use klamm_client::schemas::{NewSchema, SchemaRegistry, SchemaType, SchemaVersion};
use klamm_text::Encodings;
use klamm_types::counted;
use serde_json::{Value, json};

use super::registry::{RegistryArgs, refused};
use crate::Common;
use crate::confirm::{Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};

#[derive(clap::Subcommand)]
pub enum Command {
    /// List subjects with their newest schema.
    List {
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// Print a schema.
    #[command(disable_version_flag = true)]
    Show {
        /// The subject, usually TOPIC-value or TOPIC-key.
        subject: String,
        /// The version to show [default: the latest].
        #[arg(long)]
        version: Option<u32>,
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// Register a schema as the newest version of a subject, and print its id.
    Register(Args),
    /// Check whether a schema could become the next version of a subject. Changes nothing.
    Check(Args),
    /// Delete a subject or one of its versions. Existing records stay readable unless --permanent is given.
    #[command(disable_version_flag = true)]
    Delete(DeleteArgs),
}

#[derive(clap::Args)]
pub struct DeleteArgs {
    /// The subject, usually TOPIC-value or TOPIC-key.
    subject: String,
    /// Delete only this version [default: all versions].
    #[arg(long)]
    version: Option<u32>,
    /// Erase schemas that were already deleted without this flag. Records that use them can no longer be decoded.
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(clap::Args)]
pub struct Args {
    /// The subject, usually TOPIC-value or TOPIC-key.
    subject: String,
    /// The schema file.
    file: PathBuf,
    /// The kind of schema [default: protobuf if the file ends with .proto, json if it ends with .schema.json or
    /// is recognisable as a JSON Schema, else avro].
    #[arg(long = "type", value_enum)]
    kind: Option<Kind>,
    /// A schema that this one refers to, as NAME=SUBJECT:VERSION; may be repeated.
    #[arg(long, value_name = "REFERENCE", value_parser = reference)]
    reference: Vec<(String, String, u32)>,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Avro,
    Json,
    Protobuf,
}

fn reference(text: &str) -> Result<(String, String, u32), String> {
    let parts = || {
        let (name, version) = text.split_once('=')?;
        let (subject, version) = version.rsplit_once(':')?;
        Some((name.to_owned(), subject.to_owned(), version.parse().ok()?))
    };
    parts().ok_or_else(|| "expected NAME=SUBJECT:VERSION".to_owned())
}

impl Args {
    fn schema(&self) -> Result<NewSchema, Failure> {
        let file = &self.file;
        let text = klamm_text::read(file, Encodings::Unicode).with_context(|| format!("reading {}", file.display()))?;
        let name = file.to_string_lossy();
        let kind = match self.kind {
            Some(Kind::Avro) => SchemaType::Avro,
            Some(Kind::Json) => SchemaType::Json,
            Some(Kind::Protobuf) => SchemaType::Protobuf,
            None if name.ends_with(".proto") => SchemaType::Protobuf,
            None if name.ends_with(".schema.json") || is_json_schema(&text) => SchemaType::Json,
            None => SchemaType::Avro,
        };
        let add = |schema: NewSchema, (name, subject, version): &(String, String, u32)| {
            schema.reference(name, subject, *version)
        };
        Ok(self.reference.iter().fold(NewSchema::new(kind, text), add))
    }
}

/// Recognises a JSON Schema by its `$schema` or by the type `object`, which Avro lacks.
fn is_json_schema(text: &str) -> bool {
    let schema: Value = serde_json::from_str(text).unwrap_or_default();
    match schema["type"].as_str() {
        Some("object") => true,
        // Avro allows extra attributes, including `$schema`.
        Some("record" | "enum" | "fixed") => false,
        _ => schema["$schema"]
            .as_str()
            .is_some_and(|url| url.contains("json-schema.org")),
    }
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::List { registry } => list(common, &registry.client(common).await?).await?,
        Command::Show {
            subject,
            version,
            registry,
        } => {
            let registry = registry.client(common).await?;
            let found = match version {
                Some(version) => registry.version(&subject, version).await,
                None => registry.latest(&subject).await,
            };
            let found = found.map_err(refused)?;
            output::print(common.output, &to_json(&found), |_| {
                found.registered.schema.text().to_owned()
            })?;
        }
        Command::Register(args) => {
            let registry = args.registry.client(common).await?;
            let (registered, warnings) = registry
                .register_with_warnings(&args.subject, &args.schema()?)
                .await
                .map_err(refused)?;
            output::print(common.output, &json!({"id": registered.id}), |_| {
                registered.id.to_string()
            })?;
            for warning in warnings {
                output::note(format_args!("warning: {warning}"));
            }
        }
        Command::Delete(args) => delete(common, &args).await?,
        Command::Check(args) => {
            let registry = args.registry.client(common).await?;
            let found = registry.incompatibilities(&args.subject, &args.schema()?).await;
            let found = found.map_err(refused)?;
            let value = json!({"compatible": found.is_empty(), "messages": found});
            output::print(common.output, &value, |_| match found.as_slice() {
                [] => "compatible".to_owned(),
                found => found.join("\n"),
            })?;
            if !found.is_empty() {
                return Err(Failure::check(format!(
                    "the schema cannot be registered as the next version of {}",
                    args.subject
                )));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn delete(common: &Common, args: &DeleteArgs) -> Result<(), Failure> {
    let (registry, subject) = (args.registry.client(common).await?, &args.subject);
    if args.preview.is_dry_run() {
        return print_dry_run(common, &delete_actions(&registry, args).await?);
    }
    let (versions, verb) = if args.permanent {
        (
            registry.delete_permanently(subject, args.version).await,
            "permanently deleted",
        )
    } else {
        (registry.delete(subject, args.version).await, "deleted")
    };
    let versions = versions.map_err(refused)?;
    let value = json!({"subject": subject, "versions": versions, "permanent": args.permanent});
    output::print(common.output, &value, |_| match args.version {
        Some(version) => format!("{verb} version {version} of {subject}"),
        None => format!("{verb} {subject} ({})", counted(versions.len(), "version")),
    })
}

async fn delete_actions(registry: &SchemaRegistry, args: &DeleteArgs) -> Result<Vec<String>, Failure> {
    let subject = &args.subject;
    let is_chosen = |version: &u32| args.version.is_none_or(|chosen| chosen == *version);
    let live = match registry.versions(subject).await {
        Err(error) if args.permanent && error.is_not_found() => Vec::new(),
        live => live.map_err(refused)?,
    };
    if args.permanent && live.iter().any(is_chosen) {
        return Err(Failure::refused(
            "--permanent erases only versions that were first deleted without it",
        ));
    }
    let (mut versions, verb) = if args.permanent {
        (
            registry.versions_with_deleted(subject).await.map_err(refused)?,
            "permanently delete",
        )
    } else {
        (live, "delete")
    };
    versions.retain(is_chosen);
    if versions.is_empty() {
        return Err(Failure::refused(format!("{subject} has no such version")));
    }
    let action = |version| format!("{verb} version {version} of {subject}");
    Ok(versions.into_iter().map(action).collect())
}

async fn list(common: &Common, registry: &SchemaRegistry) -> Result<(), Failure> {
    let mut values = Vec::new();
    for subject in registry.subjects().await.map_err(refused)? {
        match registry.latest(&subject).await {
            Ok(found) => values.push(to_json(&found)),
            // It was deleted meanwhile.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(refused(error)),
        }
    }
    output::print(common.output, &values, |values| {
        Table::of(
            values,
            &["SUBJECT", "VERSION", "ID", "TYPE"],
            &["subject", "version", "id", "type"],
        )
        .to_string()
    })
}

fn to_json(found: &SchemaVersion) -> Value {
    json!({
        "subject": found.subject,
        "version": found.version,
        "id": found.registered.id,
        "type": found.registered.schema.kind().to_string(),
        "schema": found.registered.schema.text(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_name_a_version() {
        let expected = ("a/b.proto".to_owned(), "x:y".to_owned(), 3);
        assert_eq!(reference("a/b.proto=x:y:3"), Ok(expected));
        for bad in ["a", "a=b", "a=b:c", "b:3"] {
            assert!(reference(bad).is_err(), "{bad}");
        }
    }
}
