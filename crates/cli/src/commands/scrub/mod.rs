//! `klamm scrub`: looks for damage in the brokers' logs, and shows what is not repaired.

mod give_up;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use klamm_client::admin::{Admin, PlanRate, ScrubStatus, SegmentDamage};
use klamm_types::{NodeId, chain, counted};
use serde_json::{Value, json};

use super::connect;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::{Common, units};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long a repair may fail before the command reports it. Other replicas may have to inspect their logs first.
const REPAIR_WAIT: Duration = Duration::from_secs(10);

#[derive(clap::Subcommand)]
pub enum Command {
    /// Read logs from their disks now, and wait for the repairs. Fails if damage remains.
    Run {
        #[command(flatten)]
        scope: Scope,
        /// The rate at which each data directory is read, or `unlimited`.
        #[arg(long, default_value = "64MiB/s", value_name = "RATE", value_parser = units::parse_rate)]
        rate: PlanRate,
    },
    /// Show each broker's last pass and damaged segments. Fails if damage remains.
    Status(Scope),
    /// Remove the damaged batches of which no copy exists. All other records keep their offsets.
    GiveUp(give_up::Args),
}

#[derive(clap::Args)]
pub struct Scope {
    /// Only this topic [default: all topics].
    #[arg(long)]
    topic: Option<String>,
    /// Only this broker [default: all brokers].
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
}

/// The brokers' latest answers.
struct Report<'a> {
    admin: &'a Admin,
    topic: Option<&'a str>,
    statuses: BTreeMap<NodeId, ScrubStatus>,
    /// Says which replicas the report does not cover.
    gaps: Vec<String>,
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    let admin = connect(common).await?.admin();
    match command {
        Command::Status(scope) => Report::fetch(&admin, &scope)
            .await?
            .with_offline_partitions()
            .await?
            .print(common),
        Command::Run { scope, rate } => {
            let mut report = Report::fetch(&admin, &scope).await?;
            report.scrub(rate).await?;
            report.with_offline_partitions().await?.print(common)
        }
        Command::GiveUp(args) => give_up::run(common, &admin, &args).await,
    }?;
    Ok(ExitCode::SUCCESS)
}

impl<'a> Report<'a> {
    async fn fetch(admin: &'a Admin, scope: &'a Scope) -> Result<Report<'a>, Failure> {
        let mut brokers = admin.describe_cluster().await?.brokers;
        brokers.retain(|broker| scope.broker.is_none_or(|id| id == broker.id.0));
        if let (Some(id), []) = (scope.broker, &brokers[..]) {
            return Err(Failure::refused(format!(
                "there is no broker {id}; `klamm cluster describe` lists the brokers"
            )));
        }
        if let Some(topic) = &scope.topic {
            let partitions = admin.describe_topic(topic).await?.partitions;
            brokers.retain(|broker| {
                partitions
                    .iter()
                    .any(|partition| partition.replicas.contains(&broker.id))
            });
            if brokers.is_empty() {
                return Err(Failure::refused(format!("the broker has no replica of {topic}")));
            }
        }
        let mut report = Report {
            admin,
            topic: scope.topic.as_deref(),
            statuses: BTreeMap::new(),
            gaps: Vec::new(),
        };
        let mut last_error = None;
        for broker in brokers {
            if broker.fenced {
                report.gaps.push(format!("broker {} is down", broker.id));
                continue;
            }
            match admin.describe_scrub(broker.id).await {
                Ok(status) => drop(report.statuses.insert(broker.id, status)),
                Err(error) => report
                    .gaps
                    .push(format!("broker {}: {}", broker.id, chain(last_error.insert(error)))),
            }
        }
        match last_error {
            Some(error) if report.statuses.is_empty() => Err(error.into()),
            _ => Ok(report),
        }
    }

    async fn scrub(&mut self, rate: PlanRate) -> Result<(), Failure> {
        let rate = if let PlanRate::BytesPerSecond(rate) = rate {
            rate
        } else {
            units::RATE_MAX
        };
        let before = self.statuses.clone();
        for &broker in before.keys() {
            self.admin.start_scrub(broker, self.topic, rate).await?;
        }
        let (mut shown_at, mut progressed_at, mut repaired_before) = (Instant::now(), Instant::now(), 0);
        loop {
            self.refresh().await;
            let growth = |count: fn(&ScrubStatus) -> u64| -> u64 {
                self.statuses
                    .iter()
                    .map(|(broker, now)| count(now).saturating_sub(count(&before[broker])))
                    .sum()
            };
            let (read, repaired) = (
                units::size(growth(|one| one.bytes_read)),
                growth(|one| one.segments_repaired),
            );
            let is_reading = self.statuses.values().any(|status| status.replicas_left > 0);
            if is_reading || std::mem::replace(&mut repaired_before, repaired) != repaired {
                progressed_at = Instant::now();
            }
            let is_final = |damage: &SegmentDamage| {
                damage.has_no_copy || (!damage.is_repairing && progressed_at.elapsed() > REPAIR_WAIT)
            };
            if !is_reading && self.damage().all(|(_, damage)| is_final(damage)) {
                output::note(format_args!(
                    "read {read}, and repaired {}",
                    counted(repaired, "segment")
                ));
                let skipped = growth(|one| one.replicas_skipped);
                self.gaps.extend((skipped > 0).then(|| {
                    format!(
                        "{} could not be opened; see `klamm doctor`",
                        counted(skipped, "replica")
                    )
                }));
                return Ok(());
            }
            if shown_at.elapsed() >= PROGRESS_INTERVAL {
                shown_at = Instant::now();
                let left = units::size(self.statuses.values().map(|status| status.bytes_left).sum());
                let damaged = counted(self.damage().count(), "segment");
                output::note(format_args!(
                    "{read} read, {left} left; {damaged} to repair, {repaired} repaired"
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn refresh(&mut self) {
        for (broker, before) in std::mem::take(&mut self.statuses) {
            match self.admin.describe_scrub(broker).await {
                Ok(status) if status.incarnation == before.incarnation => drop(self.statuses.insert(broker, status)),
                Ok(_) => self
                    .gaps
                    .push(format!("broker {broker} has restarted or lost a disk during the scrub")),
                Err(error) => self.gaps.push(format!("broker {broker}: {}", chain(&error))),
            }
        }
    }

    fn damage(&self) -> impl Iterator<Item = (NodeId, &SegmentDamage)> {
        let all = self
            .statuses
            .iter()
            .flat_map(|(&broker, status)| status.damage.iter().map(move |damage| (broker, damage)));
        all.filter(|(_, damage)| self.topic.is_none_or(|topic| topic == damage.topic))
    }

    /// A replica that has lost its whole log has nothing in which a scrub could find damage.
    async fn with_offline_partitions(mut self) -> Result<Self, Failure> {
        let mut topics = self.admin.describe_all_topics().await?;
        topics.retain(|topic| self.topic.is_none_or(|name| name == topic.name));
        let offline = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|partition| {
                partition.leader.is_none()
                    && partition
                        .replicas
                        .iter()
                        .any(|broker| self.statuses.contains_key(broker))
            })
            .count();
        self.gaps.extend((offline > 0).then(|| {
            format!(
                "there is no leader for {}; see `klamm doctor`",
                counted(offline, "partition")
            )
        }));
        Ok(self)
    }

    fn print(mut self, common: &Common) -> Result<(), Failure> {
        let mut brokers = Table::new(&[
            "BROKER",
            "LAST PASS",
            "FOUND",
            "REPAIRED",
            "DAMAGED",
            "OFFSETS GIVEN UP",
        ]);
        let mut values = Vec::new();
        for (broker, status) in &self.statuses {
            let counts = [
                status.segments_found,
                status.segments_repaired,
                status.damaged_segments,
                status.offsets_given_up,
            ];
            brokers.row(
                [broker.to_string(), last_pass(status)]
                    .into_iter()
                    .chain(counts.map(|count| count.to_string()))
                    .collect(),
            );
            values.push(json!({
                "broker": broker.0,
                "last_pass_age_ms": status.last_pass.map(|age| age.as_millis() as u64),
                "segments_found": status.segments_found,
                "segments_repaired": status.segments_repaired,
                "damaged_segments": status.damaged_segments,
                "offsets_given_up": status.offsets_given_up,
            }));
            if status.damaged_segments > status.damage.len() as u64 {
                self.gaps
                    .push(format!("broker {broker} has more damaged segments than it lists"));
            }
        }
        let mut segments = Table::new(&["BROKER", "PARTITION", "DAMAGE", "STATE"]);
        for (broker, damage) in self.damage() {
            let state = damage.obstacle.clone().unwrap_or_else(|| "being repaired".to_owned());
            segments.row(vec![
                broker.to_string(),
                format!("{}-{}", damage.topic, damage.partition),
                damage.to_string(),
                state,
            ]);
        }
        let damage: Vec<Value> = self
            .damage()
            .map(|(broker, damage)| damage_value(broker, damage))
            .collect();
        let value = json!({"brokers": values, "damage": damage, "unchecked": self.gaps});
        output::print(common.output, &value, |_| {
            if damage.is_empty() {
                brokers.to_string()
            } else {
                format!("{brokers}\n{segments}")
            }
        })?;
        let problem = match self.damage().find(|(_, damage)| damage.has_no_copy) {
            Some((_, lost)) => format!(
                "damage remains; `klamm scrub give-up {} {}` removes the batches of which no copy exists",
                lost.topic, lost.partition
            ),
            None if !damage.is_empty() => "damage remains; the brokers keep trying to repair it".to_owned(),
            None if !self.gaps.is_empty() => "the check is incomplete".to_owned(),
            None => return Ok(()),
        };
        self.gaps.iter().for_each(output::note);
        Err(Failure::new(Failure::CHECK, anyhow!(problem)))
    }
}

fn damage_value(broker: NodeId, damage: &SegmentDamage) -> Value {
    let offsets = damage
        .offsets
        .iter()
        .map(|range| json!({"first": range.start.0, "last": range.end.0 - 1}));
    json!({
        "broker": broker.0,
        "topic": damage.topic,
        "partition": damage.partition.0,
        "segment": damage.segment.map(|base| base.0),
        "offsets": offsets.collect::<Value>(),
        "has_no_copy": damage.has_no_copy,
        "obstacle": damage.obstacle,
    })
}

pub fn last_pass(status: &ScrubStatus) -> String {
    let age = status
        .last_pass
        .map_or_else(|| "none yet".to_owned(), |age| format!("{} ago", units::duration(age)));
    if status.interval.is_some() {
        age
    } else {
        age + " (background scrub off)"
    }
}
