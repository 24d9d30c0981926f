//! `klamm mirror`: creates and controls mirrors. The brokers do the copying, so no command has to stay alive for it.

mod bucket;
mod json;
mod losses;
mod promote;
mod restore;
mod restore_topic;
mod status;
mod text;
mod verify;

use std::process::ExitCode;

use klamm_client::admin::{Admin, AdminError, Mirror, MirrorState, NewMirror, NotCopied, PlanRate};
use klamm_client::{ErrorCode, RequestError};
use klamm_metadata::mirror::TopicPattern;

pub use self::bucket::{Attach, Relocate, TakeOver};
pub use self::restore::Restore;
pub use self::restore_topic::RestoreTopic;
use super::connect;
use crate::Common;
use crate::confirm::{Confirmation, Preview, note_dry_run, print_dry_run};
use crate::failure::Failure;
use crate::output;
use crate::units::parse_rate;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Start copying topics, their settings and group offsets from a Kafka or Klamm cluster.
    Create(CreateArgs),
    /// List mirrors.
    List,
    /// Show each topic's state, lag, rate and time left. The exit code is 5 if a topic has failed.
    Status(status::Args),
    /// Compare both clusters record by record. The exit code is 5 if they differ.
    Verify(Box<verify::Args>),
    /// Wait until the mirror has caught up, then make topics writable. Producers must have stopped at the source.
    Promote(promote::Args),
    /// Make topics writable without contacting the source, and report what may be missing. This cannot be undone.
    Failover(promote::FailoverArgs),
    /// Pause copying, and cancel promotions that are still waiting.
    Pause(Name),
    /// Resume a paused mirror.
    Resume(Name),
    /// Change a mirror's rate limit.
    Rate {
        #[command(flatten)]
        mirror: Name,
        /// The rate limit for the whole mirror in bytes per second, such as 50MiB, or "unlimited".
        #[arg(value_parser = parse_rate)]
        rate: PlanRate,
    },
    /// Change which topics a mirror picks up. Topics that are already mirrored continue to be copied.
    Topics {
        #[command(flatten)]
        mirror: Name,
        /// A regular expression that must match the whole topic name.
        #[arg(value_name = "REGEX", value_parser = parse_pattern)]
        pattern: TopicPattern,
    },
    /// Change which topics a mirror leaves out. Matching topics that are already mirrored stop copying.
    Exclude {
        #[command(flatten)]
        mirror: Name,
        /// Regular expressions that must match the whole topic name. They replace the current ones.
        #[arg(value_name = "REGEX", value_parser = parse_pattern, required_unless_present = "none")]
        patterns: Vec<TopicPattern>,
        /// Exclude no topic.
        #[arg(long, conflicts_with = "patterns")]
        none: bool,
    },
    /// Copy a failed or deleted topic again from the start. Its records in this cluster are deleted first.
    Recopy(RecopyArgs),
    /// Delete a mirror. Its topics must be promoted or deleted first; promoted topics remain.
    Delete {
        #[command(flatten)]
        mirror: Name,
        #[command(flatten)]
        preview: Preview,
    },
}

#[derive(clap::Args)]
pub struct Name {
    /// The mirror's name.
    name: String,
}

#[derive(clap::Args)]
pub struct Selection {
    /// The mirror's name.
    name: String,
    /// A regular expression that must match the whole topic name [default: all topics].
    #[arg(long, value_name = "REGEX", value_parser = parse_pattern)]
    topics: Option<TopicPattern>,
}

#[derive(clap::Args)]
pub struct CreateArgs {
    #[command(flatten)]
    selection: Selection,
    /// Leave out the topics that match this regular expression. Can be repeated.
    #[arg(long, value_name = "REGEX", value_parser = parse_pattern)]
    exclude: Vec<TopicPattern>,
    /// The source's bootstrap brokers. List several, so that copying can start while one is down.
    #[arg(long, value_name = "HOST:PORT,…")]
    from: String,
    /// A Kafka client properties file with TLS and SASL settings for the source. The file must exist at this absolute
    /// path on every broker of the destination cluster.
    #[arg(long, value_name = "FILE")]
    from_config: Option<String>,
    /// Also copy ACLs.
    #[arg(long)]
    acls: bool,
    /// The rate limit for the whole mirror in bytes per second, such as 50MiB.
    #[arg(long, value_parser = parse_rate, default_value = "unlimited")]
    rate: PlanRate,
    #[command(flatten)]
    preview: Preview,
}

#[derive(clap::Args)]
pub struct RecopyArgs {
    /// The mirror's name.
    name: String,
    /// The topic's name.
    topic: String,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Selection {
    fn pattern(&self) -> Option<&str> {
        self.topics.as_ref().map(TopicPattern::as_str)
    }

    fn includes(&self, topic: &str) -> bool {
        self.topics.as_ref().is_none_or(|pattern| pattern.matches(topic))
    }

    fn narrow(&self, mut mirror: Mirror) -> Mirror {
        mirror.topics.retain(|topic| self.includes(&topic.name));
        let concerns = |item: &NotCopied| match (item.kind.as_str(), item.name.rsplit_once('-')) {
            ("topic", _) => self.includes(&item.name),
            ("records", Some((topic, _))) => self.includes(topic),
            _ => true,
        };
        mirror.not_copied.retain(concerns);
        mirror.warnings.retain(concerns);
        mirror
    }
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    execute(common, command).await.map_err(with_upgrade_hint)?;
    Ok(ExitCode::SUCCESS)
}

async fn execute(common: &Common, command: Command) -> Result<(), Failure> {
    let client = connect(common).await?;
    let admin = client.admin();
    let summarise = |mirror: Mirror| print(common, &mirror, text::summary);
    match command {
        Command::Create(args) => create(common, &admin, args).await,
        Command::List => {
            let mirrors = admin.list_mirrors().await?;
            let values: Vec<_> = mirrors.iter().map(json::mirror).collect();
            output::print(common.output, &values, |_| text::list(&mirrors))
        }
        Command::Status(args) => status::run(common, &admin, &args).await,
        Command::Verify(args) => verify::run(common, &client, &args).await,
        Command::Promote(args) => promote::run(common, &admin, &args).await,
        Command::Failover(args) => promote::fail_over(common, &admin, &args).await,
        Command::Pause(Name { name }) => summarise(admin.pause_mirror(&name).await?),
        Command::Resume(Name { name }) => summarise(admin.resume_mirror(&name).await?),
        Command::Rate { mirror, rate } => summarise(admin.set_mirror_rate(&mirror.name, limit(rate)).await?),
        Command::Topics { mirror, pattern } => {
            summarise(admin.set_mirror_topics(&mirror.name, pattern.as_str()).await?)?;
            status::warn_of_pattern(&admin, &mirror.name).await;
            Ok(())
        }
        Command::Exclude { mirror, patterns, .. } => {
            summarise(admin.set_mirror_exclusion(&mirror.name, &any_of(&patterns)).await?)
        }
        Command::Recopy(args) => recopy(common, &admin, &args).await,
        Command::Delete { mirror, preview } => delete(common, &admin, &mirror.name, preview).await,
    }
}

async fn create(common: &Common, admin: &Admin, args: CreateArgs) -> Result<(), Failure> {
    let name = &args.selection.name;
    let mut mirror = NewMirror::new(name, args.from);
    mirror.config_path = args.from_config;
    mirror.topic_pattern = args.selection.pattern().map(str::to_owned);
    mirror.exclude_pattern = Some(any_of(&args.exclude)).filter(|pattern| !pattern.is_empty());
    mirror.copy_acls = args.acls;
    mirror.rate = limit(args.rate);
    if args.preview.is_dry_run() {
        let preview = admin.preview_mirror(&mirror).await?;
        output::print(common.output, &json::preview(name, &preview), |_| {
            text::preview(&preview)
        })?;
        note_dry_run();
        return Ok(());
    }
    print(common, &admin.create_mirror(&mirror).await?, text::summary)?;
    if mirror.topic_pattern.is_some() {
        status::warn_of_pattern(admin, name).await;
    }
    output::note(format_args!(
        "follow the progress with `klamm mirror status {name} --watch`"
    ));
    Ok(())
}

async fn recopy(common: &Common, admin: &Admin, args: &RecopyArgs) -> Result<(), Failure> {
    let RecopyArgs { name, topic, .. } = args;
    let mirror = admin.describe_mirror(name).await?;
    let mut topics = mirror.topics.iter();
    let has_failed = topics.any(|one| one.name == *topic && one.state == MirrorState::Failed);
    if args.preview.is_dry_run() {
        if mirror.closed || !(has_failed || mirror.deleted_topics.contains(topic)) {
            return Err(Failure::refused(format!(
                "topic {topic} is neither a failed nor a deleted topic of an open mirror {name}"
            )));
        }
        let deletion = has_failed.then(|| format!("delete the records of topic {topic} in this cluster"));
        let copy = format!("copy topic {topic} again from the start");
        return print_dry_run(common, &Vec::from_iter(deletion.into_iter().chain([copy])));
    }
    if has_failed {
        let consequence = format!("this deletes the records of topic {topic} in this cluster");
        args.confirmation.ask(consequence)?;
    }
    let changed = admin.recopy_mirror_topic(name, topic).await?;
    output::note(format_args!("topic {topic} will be copied again from the start"));
    print(common, &changed, text::summary)
}

async fn delete(common: &Common, admin: &Admin, name: &str, preview: Preview) -> Result<(), Failure> {
    if !preview.is_dry_run() {
        admin.delete_mirror(name).await?;
        output::note(format_args!("deleted mirror {name}"));
        return Ok(());
    }
    let topics = admin.describe_mirror(name).await?.topics;
    match topics.iter().find(|topic| topic.state != MirrorState::Promoted) {
        Some(topic) => Err(Failure::refused(format!(
            "topic {} is still read-only; promote or delete it first",
            topic.name
        ))),
        None => print_dry_run(common, &[format!("delete mirror {name}, and keep its topics")]),
    }
}

fn print(common: &Common, mirror: &Mirror, to_text: fn(&Mirror) -> String) -> Result<(), Failure> {
    output::print(common.output, &json::mirror(mirror), |_| to_text(mirror))
}

fn limit(rate: PlanRate) -> Option<u64> {
    match rate {
        PlanRate::BytesPerSecond(bytes) => Some(bytes),
        _ => None,
    }
}

fn any_of(patterns: &[TopicPattern]) -> String {
    Vec::from_iter(patterns.iter().map(TopicPattern::as_str)).join("|")
}

fn parse_pattern(text: &str) -> Result<TopicPattern, String> {
    // An unset shell variable must not fail over every topic.
    if text.is_empty() {
        return Err("the pattern is empty; use '.*' for all topics".to_owned());
    }
    TopicPattern::new(text).map_err(|error| error.to_string())
}

fn is_unsupported(error: &AdminError) -> bool {
    matches!(
        error,
        AdminError::Request {
            cause: RequestError::Unsupported { .. },
            ..
        }
    )
}

fn with_upgrade_hint(failure: Failure) -> Failure {
    if !failure.error.downcast_ref().is_some_and(is_unsupported) {
        return failure;
    }
    let hint =
        "--bootstrap must name the destination: a Klamm cluster at metadata level 7 (see `klamm cluster upgrade`)";
    failure.error.context(hint).into()
}

/// The cluster's mirrors, for commands that also work with Kafka and without permissions on the cluster.
pub struct Mirrors(Vec<Mirror>);

impl Mirrors {
    pub async fn fetch(admin: &Admin) -> Result<Mirrors, AdminError> {
        let is_refused = |code| {
            matches!(
                code,
                ErrorCode::ClusterAuthorizationFailed | ErrorCode::UnsupportedVersion
            )
        };
        match admin.list_mirrors().await {
            Err(error) if is_unsupported(&error) || error.code().is_some_and(is_refused) => Ok(Mirrors(Vec::new())),
            other => other.map(Mirrors),
        }
    }

    /// The name of the mirror that keeps a topic read-only, and the topic's state.
    pub fn of(&self, topic: &str) -> Option<(&str, MirrorState)> {
        self.0.iter().find_map(|mirror| {
            let state = mirror.topics.iter().find(|one| one.name == topic)?.state;
            (state != MirrorState::Promoted).then_some((mirror.name.as_str(), state))
        })
    }
}
