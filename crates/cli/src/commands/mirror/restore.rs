//! `klamm cluster restore`: shows what a restore loses, begins it, and follows it. The brokers do the work, so the
//! command can be interrupted and repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::builder::PossibleValuesParser;
use klamm_client::ErrorCode;
use klamm_client::admin::{Admin, AdminError, BucketOptions, Mirror, NewMirror, NotCopied};
use klamm_metadata::mirror::OMISSION_KINDS;
use klamm_types::counted;

use super::bucket::{Source, describe, long_timeout_client};
use super::losses::Losses;
use super::status::PROGRESS_INTERVAL;
use super::{is_unsupported, print, text};
use crate::Common;
use crate::command_config::CommandConfig;
use crate::commands::backup::warn_of_dependence;
use crate::commands::connect;
use crate::confirm::{Confirmation, Preview, note_dry_run};
use crate::failure::Failure;
use crate::output;
use crate::runtime::stop_signals;

/// The name of the mirror that does the work.
const NAME: &str = "restore";
const RETENTION_NOTE: &str = "retention counts from the records' timestamps; to keep expired records after the restore, first \
                              run `klamm config alter --cluster klamm.recovery.hold=true`";
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub struct Restore {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    consent: Consent,
    /// Brokers of the old cluster, if that cluster is still running. The command asks them how many records the restore
    /// would lose.
    #[arg(long, value_name = "HOST:PORT,…")]
    old_cluster: Option<String>,
    /// A Kafka client properties file on this machine, with TLS and SASL settings for --old-cluster.
    #[arg(long, value_name = "FILE", requires = "old_cluster")]
    old_cluster_config: Option<CommandConfig>,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The omissions that an operator accepts.
#[derive(clap::Args)]
pub struct Consent {
    /// Finish despite omissions of these kinds. The dry run lists each omission with its kind. `offline` also allows a
    /// partial restore point.
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = PossibleValuesParser::new(OMISSION_KINDS))]
    accept_omissions: Vec<String>,
}

impl Restore {
    pub async fn run(&self, common: &Common) -> Result<(), Failure> {
        self.restore(common)
            .await
            .map_err(|failure| with_level_hint(in_terms_of_restore(failure, "restoring the cluster")))
    }

    async fn restore(&self, common: &Common) -> Result<(), Failure> {
        let (client, bucket_client) = (connect(common).await?, long_timeout_client(common).await?);
        let mut mirror = self.source.mirror(NAME, self.consent.options());
        let earlier = match client.admin().describe_mirror(NAME).await {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => None,
            described => Some(described?).filter(|mirror| mirror.restores),
        };
        if self.preview.is_dry_run() || earlier.is_none() {
            let losses = self.survey(common, &bucket_client.admin(), &mirror).await?;
            output::note(RETENTION_NOTE);
            if self.preview.is_dry_run() {
                output::print(common.output, &losses.json(), |_| losses.text())?;
                note_dry_run();
                return self.consent.check_complete(&losses.preview.not_copied, "");
            }
            output::note(losses.text());
            self.consent
                .check_complete(&losses.preview.not_copied, "; nothing was changed")?;
            self.confirmation
                .ask("a restore adds the old cluster's topics, settings, users and ACLs to this cluster")?;
            if let Some((options, chosen)) = mirror.bucket.as_mut().zip(losses.preview.bucket) {
                options.generation = Some(chosen.generation);
            }
        }
        if earlier
            .as_ref()
            .is_some_and(|earlier| earlier.closed && !earlier.deleted_topics.is_empty())
        {
            return Err(Failure::refused(format!(
                "this cluster has already been restored (see `klamm mirror status {NAME}`); to restore it again, delete \
                 its topics and run `klamm mirror delete {NAME}`"
            )));
        }
        bucket_client.admin().create_mirror(&mirror).await?;
        let finished = self.consent.follow(common, &client.admin(), NAME).await?;
        print(common, &finished, outcome)?;
        warn_of_dependence(&client.admin()).await;
        Ok(())
    }

    async fn survey(&self, common: &Common, admin: &Admin, mirror: &NewMirror) -> Result<Losses, Failure> {
        let mut losses = Losses::new(admin.preview_mirror(mirror).await?);
        if let Some(bootstrap) = &self.old_cluster {
            losses
                .ask_old_cluster(common, bootstrap, self.old_cluster_config.as_ref())
                .await?;
        } else if self.preview.is_dry_run() {
            losses.ask_if_source(admin).await?;
        }
        Ok(losses)
    }
}

impl Consent {
    pub(super) fn options(&self) -> BucketOptions {
        let mut options = BucketOptions::default();
        options.restores = true;
        options.accepted_omissions = BTreeSet::from_iter(&self.accept_omissions)
            .into_iter()
            .cloned()
            .collect();
        options
    }

    pub(super) fn check_complete(&self, items: &[NotCopied], consequence: &str) -> Result<(), Failure> {
        let is_open = |item: &&NotCopied| item.blocks_promotion && !self.accept_omissions.contains(&item.kind);
        let open = Vec::from_iter(items.iter().filter(is_open).map(|item| &item.kind));
        if open.is_empty() {
            return Ok(());
        }
        let kinds = open.iter().copied().chain(&self.accept_omissions);
        let kinds = BTreeSet::from_iter(kinds.map(String::as_str));
        Err(Failure::refused(format!(
            "the restore has {}, which only --accept-omissions={} accepts{consequence}",
            counted(open.len(), "omission"),
            Vec::from_iter(kinds).join(",")
        )))
    }

    /// Returns the status of the finished restore.
    pub(super) async fn follow(&self, common: &Common, admin: &Admin, name: &str) -> Result<Mirror, Failure> {
        let mut stop = stop_signals()?;
        tokio::select! {
            ended = self.poll(common, admin, name) => ended,
            () = stop.recv() => Err(anyhow!("interrupted; the restore continues, and the same command follows it again").into()),
        }
    }

    async fn poll(&self, common: &Common, admin: &Admin, name: &str) -> Result<Mirror, Failure> {
        let (begin, mut reported, mut lag_max) = (Instant::now(), Instant::now(), None);
        let mut copied = 0;
        // Since when each problem has lasted while nothing was copied. A slow restore has problems that pass.
        let mut lasting = BTreeMap::<String, Instant>::new();
        loop {
            tokio::time::sleep((begin.elapsed() / 20).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
            let mirror = match admin.mirror_status(name).await {
                // Another broker may not have seen the start yet.
                Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) && begin.elapsed() < common.timeout => {
                    continue;
                }
                status => status?,
            };
            if mirror.closed {
                return Ok(mirror);
            }
            if mirror.paused {
                let text = format!("the restore is paused; `klamm mirror resume {name}` continues it");
                return Err(Failure::refused(text));
            }
            let stays = "; the topics stay read-only until the causes are removed";
            if let Err(failure) = self.check_complete(&mirror.not_copied, stays) {
                output::note(text::omissions(&mirror.not_copied, &[]));
                return Err(failure);
            }
            let partitions = mirror.topics.iter().flat_map(|topic| &topic.partitions);
            let ends = partitions.fold(0_i64, |sum, one| {
                sum.saturating_add(one.end_offset.map_or(0, |end| end.0))
            });
            let problems = if ends > copied {
                Vec::new()
            } else {
                text::problems(&mirror)
            };
            copied = copied.max(ends);
            lasting.retain(|problem, _| problems.contains(problem));
            for problem in problems {
                if lasting.entry(problem.clone()).or_insert_with(Instant::now).elapsed() >= common.timeout * 2 {
                    let text = "the brokers keep trying, and the same command follows them again";
                    return Err(anyhow!("the restore is stuck ({problem}); {text}").into());
                }
            }
            if reported.elapsed() >= PROGRESS_INTERVAL {
                output::note(text::progress(&mirror, &mut lag_max));
                reported = Instant::now();
            }
        }
    }
}

/// The client library describes its calls as requests about a mirror.
pub(super) fn in_terms_of_restore(mut failure: Failure, action: &str) -> Failure {
    if let Some(AdminError::Refused { what, .. }) = failure.error.downcast_mut::<AdminError>()
        && what.contains("mirror")
    {
        action.clone_into(what);
    }
    failure
}

fn with_level_hint(failure: Failure) -> Failure {
    if failure.error.downcast_ref().is_some_and(is_unsupported) {
        let hint = "--bootstrap must name the new cluster, which needs metadata level 9 (see `klamm cluster upgrade`)";
        return failure.error.context(hint).into();
    }
    failure
}

pub(super) fn outcome(mirror: &Mirror) -> String {
    let partitions = mirror.topics.iter().flat_map(|topic| &topic.partitions);
    text::paragraphs([
        format!(
            "restored {} with {}: {}",
            counted(mirror.topics.len(), "topic"),
            counted(partitions.count(), "partition"),
            mirror.bucket.as_ref().map(describe).unwrap_or_default()
        ),
        text::omissions(&mirror.not_copied, &mirror.warnings),
    ])
}
