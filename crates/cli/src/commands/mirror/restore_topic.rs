//! `klamm backup restore`: restores one topic into a cluster that is in use. A temporary mirror does the work.

use anyhow::anyhow;
use clap::builder::NonEmptyStringValueParser;
use klamm_client::ErrorCode;
use klamm_client::admin::{Admin, ConfigResource, NewMirror, PlanRate};
use klamm_metadata::config::check_topic_setting;

use super::bucket::{PointChoice, describe, long_timeout_client};
use super::restore::{Consent, in_terms_of_restore, outcome};
use super::{json, limit, print, text};
use crate::Common;
use crate::commands::settings_args::Settings;
use crate::commands::topic_args::TopicArg;
use crate::confirm::{Preview, note_dry_run};
use crate::failure::Failure;
use crate::output;
use crate::units::{parse_rate, size};

/// A mirror's name has the same limit as a topic's.
const NAME_CHARS_MAX: usize = 249;

#[derive(clap::Args)]
pub struct RestoreTopic {
    #[command(flatten)]
    name: TopicArg,
    #[command(flatten)]
    settings: Settings,
    /// Restore the topic under another name.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    #[command(flatten)]
    point: PointChoice,
    /// Read this folder of the bucket, such as the generation before a quorum recovery. If its newest point lacks the
    /// topic, the tiered records are used.
    #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    generation: Option<String>,
    /// Restore the topic's tiered records instead of a restore point. They may be newer or older than the point, and are
    /// not a consistent snapshot.
    #[arg(long, conflicts_with_all = ["as_of", "point"])]
    tiered: bool,
    /// The rate limit for all downloads in bytes per second, such as 50MiB.
    #[arg(long, value_parser = parse_rate, default_value = "unlimited")]
    rate: PlanRate,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    preview: Preview,
}

impl RestoreTopic {
    pub async fn run(&self, common: &Common, admin: &Admin) -> Result<(), Failure> {
        self.restore(common, admin)
            .await
            .map_err(|failure| in_terms_of_restore(failure, "restoring the topic"))
    }

    async fn restore(&self, common: &Common, admin: &Admin) -> Result<(), Failure> {
        for (name, value) in self.settings.pairs() {
            check_topic_setting(&name, &value).map_err(|error| Failure::usage(error.to_string()))?;
        }
        let url = admin.backup_status().await?.bucket_url;
        let mirror = self
            .mirror(&url.ok_or_else(|| Failure::refused("this cluster has no bucket, or its brokers are too old"))?)?;
        let name = &mirror.name;
        let bucket_client = long_timeout_client(common).await?;
        let has_begun = match admin.describe_mirror(name).await {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => false,
            Ok(earlier) if !earlier.deleted_topics.is_empty() => {
                let text =
                    format!("the topic of an earlier restore was deleted; run `klamm mirror delete {name}` first");
                return Err(Failure::refused(text));
            }
            described => described?.restores,
        };
        if self.preview.is_dry_run() || !has_begun {
            let preview = bucket_client.admin().preview_mirror(&mirror).await?;
            let bytes = size(preview.topics.iter().filter_map(|topic| topic.bytes).sum());
            let shown = text::paragraphs([
                preview.bucket.as_ref().map(describe).unwrap_or_default(),
                format!("the restore would copy {bytes} of records"),
                text::omissions(&preview.not_copied, &preview.warnings),
            ]);
            if self.preview.is_dry_run() {
                output::print(common.output, &json::preview(name, &preview), |_| shown)?;
                note_dry_run();
                return self.consent.check_complete(&preview.not_copied, "");
            }
            let checked = self
                .consent
                .check_complete(&preview.not_copied, "; nothing was changed");
            checked.inspect_err(|_| output::note(shown))?;
        }
        bucket_client.admin().create_mirror(&mirror).await?;
        let finished = self.consent.follow(common, admin, name).await?;
        if finished.topics.is_empty() {
            admin.delete_mirror(name).await?;
            let text = "nothing was restored, because the source topic or its copy was deleted meanwhile";
            return Err(anyhow!(text).into());
        }
        print(common, &finished, outcome)?;
        self.apply_settings(admin).await?;
        Ok(admin.delete_mirror(name).await?)
    }

    /// The copy has no retention until now. After a refusal, the mirror remains, so the command can be repeated.
    async fn apply_settings(&self, admin: &Admin) -> Result<(), Failure> {
        let pairs = Vec::from_iter(
            self.settings
                .pairs()
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        if !pairs.is_empty() {
            let topic = ConfigResource::Topic(self.new_name().to_owned());
            admin.alter_configs(&topic, &self.settings.changes(Vec::new())).await?;
            output::note(format_args!("{} now has {}", self.new_name(), pairs.join(" ")));
        }
        Ok(())
    }

    fn new_name(&self) -> &str {
        self.new_name.as_deref().unwrap_or(self.name.as_str())
    }

    fn mirror(&self, url: &str) -> Result<NewMirror, Failure> {
        let new_name = self.new_name();
        klamm_types::validate_topic_name(new_name).map_err(|error| Failure::usage(error.to_string()))?;
        let mut options = self.consent.options();
        self.point.apply(&mut options);
        options.generation.clone_from(&self.generation);
        options.tiered = self.tiered;
        options.topic = Some(self.name.as_str().to_owned());
        options.new_name = Some(new_name.to_owned());
        let name: String = format!("restore-{new_name}").chars().take(NAME_CHARS_MAX).collect();
        let mut mirror = NewMirror::new(&name, url);
        mirror.rate = limit(self.rate);
        mirror.bucket = Some(options);
        Ok(mirror)
    }
}
