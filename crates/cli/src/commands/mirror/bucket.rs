//! `klamm bucket attach`, `relocate` and `take-over`, and the flags that restores share with them.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use klamm_client::admin::{BucketOptions, BucketSource, NewMirror, PlanRate};
use klamm_client::{Client, ClientConfig};
use klamm_metadata::mirror::TopicPattern;
use klamm_types::Timestamp;

use super::{any_of, json, limit, parse_pattern, print, status, text, with_upgrade_hint};
use crate::Common;
use crate::commands::position::{self, Position};
use crate::commands::{client_config, connect, open, security};
use crate::confirm::{Confirmation, Preview, note_dry_run, print_dry_run};
use crate::failure::Failure;
use crate::output;
use crate::units::parse_rate;

/// A dry run looks for every object, which takes longer than an ordinary request.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(clap::Args)]
pub struct Place {
    /// The other cluster's bucket_url, such as s3://BUCKET/PREFIX or file:///PATH. The brokers read it.
    #[arg(long, value_name = "URL")]
    from: String,
    /// The folder below the URL that belongs to the wanted cluster, if several clusters share the URL.
    #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    generation: Option<String>,
}

#[derive(clap::Args)]
pub struct PointChoice {
    /// Use the restore point with this time, or else the last one before it: an ISO 8601 date (UTC by default) or
    /// @MILLISECONDS [default: the newest point].
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    as_of: Option<i64>,
    /// Use the restore point with this number, which `klamm backup list` shows as its round.
    #[arg(long, value_name = "NUMBER", conflicts_with = "as_of", value_parser = clap::value_parser!(u64).range(1..))]
    point: Option<u64>,
}

#[derive(clap::Args)]
pub struct Source {
    #[command(flatten)]
    place: Place,
    /// A file with the bucket_* settings for that bucket. The file must exist at this absolute path on every broker
    /// [default: the brokers' own settings].
    #[arg(long, value_name = "FILE")]
    from_config: Option<String>,
    #[command(flatten)]
    point: PointChoice,
    /// A regular expression that must match the whole topic name [default: all topics].
    #[arg(long, value_name = "REGEX", value_parser = parse_pattern)]
    topics: Option<TopicPattern>,
    /// Leave out the topics that match this regular expression. Can be repeated.
    #[arg(long, value_name = "REGEX", value_parser = parse_pattern)]
    exclude: Vec<TopicPattern>,
    /// The rate limit for all downloads in bytes per second, such as 50MiB.
    #[arg(long, value_parser = parse_rate, default_value = "unlimited")]
    rate: PlanRate,
}

#[derive(clap::Args)]
pub struct Attach {
    /// The name of the new mirror.
    name: String,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    preview: Preview,
}

#[derive(clap::Args)]
pub struct Relocate {
    /// The URL to which the other cluster's bucket has been moved or copied. The brokers read it.
    #[arg(long, value_name = "URL")]
    to: String,
    /// A file with the bucket_* settings for that URL, at this absolute path on every broker [default: the brokers' own
    /// settings].
    #[arg(long, value_name = "FILE")]
    to_config: Option<String>,
}

#[derive(clap::Args)]
pub struct TakeOver {
    #[command(flatten)]
    place: Place,
    /// Go on although the bucket does not show whether the other cluster is gone.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl PointChoice {
    pub(super) fn apply(&self, options: &mut BucketOptions) {
        options.as_of_ms = self.as_of;
        options.point = self.point;
    }
}

impl Source {
    pub(super) fn mirror(&self, name: &str, mut options: BucketOptions) -> NewMirror {
        options.generation.clone_from(&self.place.generation);
        self.point.apply(&mut options);
        let mut mirror = NewMirror::new(name, &self.place.from);
        mirror.config_path.clone_from(&self.from_config);
        mirror.topic_pattern = self.topics.as_ref().map(|pattern| pattern.as_str().to_owned());
        mirror.exclude_pattern = Some(any_of(&self.exclude)).filter(|pattern| !pattern.is_empty());
        mirror.rate = limit(self.rate);
        mirror.bucket = Some(options);
        mirror
    }
}

impl Attach {
    pub async fn run(&self, common: &Common) -> Result<(), Failure> {
        self.attach(common).await.map_err(with_upgrade_hint)
    }

    async fn attach(&self, common: &Common) -> Result<(), Failure> {
        let (client, name) = (connect(common).await?, &self.name);
        let (mirror, bucket_client) = (
            self.source.mirror(name, BucketOptions::default()),
            long_timeout_client(common).await?,
        );
        if self.preview.is_dry_run() {
            let preview = bucket_client.admin().preview_mirror(&mirror).await?;
            let source = preview.bucket.as_ref().map(describe).unwrap_or_default();
            output::print(common.output, &json::preview(name, &preview), |_| {
                text::paragraphs([source, text::preview(&preview)])
            })?;
            note_dry_run();
            return Ok(());
        }
        print(
            common,
            &bucket_client.admin().create_mirror(&mirror).await?,
            text::summary,
        )?;
        status::warn_of_pattern(&client.admin(), name).await;
        output::note(format_args!(
            "follow the progress with `klamm mirror status {name} --watch`"
        ));
        Ok(())
    }
}

impl Relocate {
    pub async fn run(&self, common: &Common) -> Result<(), Failure> {
        connect(common)
            .await?
            .admin()
            .relocate_bucket(&self.to, self.to_config.as_deref())
            .await?;
        output::note(format_args!(
            "this cluster now looks in {} for the objects of the clusters there",
            self.to
        ));
        Ok(())
    }
}

impl TakeOver {
    pub async fn run(&self, common: &Common) -> Result<(), Failure> {
        let (client, Place { from, generation }) = (connect(common).await?, &self.place);
        let admin = client.admin();
        let source = if self.force {
            admin.check_forced_bucket_takeover(from, generation.as_deref()).await?
        } else {
            admin.check_bucket_takeover(from, generation.as_deref()).await?
        };
        let cluster = &source.cluster_id;
        if self.preview.is_dry_run() {
            let action = format!("let retention delete the objects that were inherited from cluster {cluster}");
            return print_dry_run(common, &[action]);
        }
        self.confirmation.ask(format_args!(
            "the objects inherited from cluster {cluster} will be deleted when their records expire or are deleted here, \
             although that cluster's restore points and other clusters that were restored from it may need them"
        ))?;
        let source = if self.force {
            admin.force_bucket_takeover(from, Some(&source.generation)).await?
        } else {
            admin.take_over_bucket(from, Some(&source.generation)).await?
        };
        output::print(common.output, &json::bucket(&source), |_| {
            format!("this cluster now owns the objects that it has inherited from cluster {cluster}")
        })
    }
}

/// A client for requests that read the whole bucket, unless `--timeout` limits them.
pub(super) async fn long_timeout_client(common: &Common) -> Result<Client, Failure> {
    let timeout = if common.waits_for_brokers() {
        common.timeout
    } else {
        SURVEY_TIMEOUT
    };
    let config = ClientConfig {
        api_timeout: timeout,
        request_timeout: timeout,
        ..client_config(common)
    };
    open(config, security(common)?).await
}

pub(super) fn describe(source: &BucketSource) -> String {
    let BucketSource {
        cluster_id, generation, ..
    } = source;
    let state = match source.point_time_ms {
        Some(time) => format!("restore point of {}", Timestamp(time).utc()),
        None => "tiered records".to_owned(),
    };
    format!("{state} from cluster {cluster_id} (generation {generation})")
}

fn parse_time(text: &str) -> Result<i64, String> {
    match position::parse(text) {
        Some(Position::Time(time)) => Ok(time),
        _ => Err("expected a date such as 2026-11-27T18:00Z, or @MILLISECONDS".to_owned()),
    }
}
