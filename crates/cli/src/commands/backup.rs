//! `klamm backup`: shows the state of the backups, lists, takes and verifies restore points, or restores one topic.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use klamm_client::admin::{Admin, BackupStatus, NewestRestorePoint, RestorePoint};
use klamm_types::counted;
use serde_json::{Value, json};

use super::connect;
use super::mirror::RestoreTopic;
use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::runtime::stop_signals;
use crate::units::{duration, exact_duration, size};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const OFF: &str = "Backups are off. The cluster setting klamm.backup.max.loss.ms turns them on.";

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show how much a restore would lose now. Exits with 5 if that exceeds klamm.backup.max.loss.ms, if the backup
    /// has damage that cannot be repaired, or if the bucket has a second writer.
    Status,
    /// List the restore points in the bucket, newest first, and mark the broken and the disputed ones.
    List {
        /// List at most this many.
        #[arg(long, value_name = "COUNT", default_value_t = 20, conflicts_with = "all")]
        last: usize,
        /// List all restore points, up to 100,000.
        #[arg(long)]
        all: bool,
    },
    /// Take a restore point, and wait until it is in the bucket.
    Now,
    /// Read the newest restore point back now, repair it, and name the older points that are broken. Exits with 5 if
    /// the newest point stays damaged.
    Verify,
    /// Restore one topic from this cluster's backup, while the cluster runs.
    Restore(Box<RestoreTopic>),
}

pub async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    match command {
        Command::Status => status(common, &admin).await,
        Command::List { last, all } => list(common, &admin, if all { usize::MAX } else { last }).await,
        Command::Now => now(common, &admin).await,
        Command::Verify => verify(common, &admin).await,
        Command::Restore(args) => args.run(common, &admin).await,
    }
}

async fn status(common: &Common, admin: &Admin) -> Result<(), Failure> {
    let status = admin.backup_status().await?;
    let inherited = status
        .inherited
        .iter()
        .map(|one| json!({"topic": one.topic, "bytes": one.bytes, "attached": one.is_attached}));
    let ms = |time: Option<Duration>| time.map(|time| time.as_millis() as u64);
    let value = json!({
        "enabled": status.max_loss.is_some(),
        "max_loss_ms": ms(status.max_loss),
        "possible_loss_ms": ms(status.possible_loss),
        "retention_ms": ms(status.retention),
        "broker": status.broker.map(|broker| broker.0),
        "newest": status.newest.as_ref().map(point_json),
        "problem": status.problem,
        "bytes_uploaded": status.bytes_uploaded,
        "bytes_left": status.bytes_left,
        "excluded_topics": status.excluded_topics,
        "bucket_url": status.bucket_url,
        "generation": status.generation,
        "verified_at_ms": status.verified_at.map(|at| at.0),
        "damage": status.damage,
        "conflict": status.conflict,
        "inherited": inherited.collect::<Value>(),
    });
    output::print(common.output, &value, |_| {
        Vec::from_iter([status_text(&status)].into_iter().chain(dependence(&status))).join("\n")
    })?;
    check_intact(&status)?;
    if status.is_late() {
        Err(Failure::check(
            "a restore would lose more than klamm.backup.max.loss.ms allows",
        ))
    } else {
        Ok(())
    }
}

fn check_intact(status: &BackupStatus) -> Result<(), Failure> {
    if let Some(conflict) = &status.conflict {
        return Err(Failure::check(conflict.clone()));
    }
    if status.damage.is_empty() || status.max_loss.is_none() {
        return Ok(());
    }
    Err(Failure::check(
        "the backup has damage that cannot be repaired; put the objects back or delete their records, and run `klamm \
         backup verify`",
    ))
}

/// What the cluster still needs of other clusters' objects.
fn dependence(status: &BackupStatus) -> Option<String> {
    let example = &status.inherited.first()?.topic;
    let bytes = size(status.inherited.iter().map(|topic| topic.bytes).sum());
    let topics = counted(status.inherited.len(), "topic");
    let copying = if status.inherited.iter().all(|topic| topic.is_attached) {
        "after a promotion"
    } else {
        "in the background"
    };
    Some(format!(
        "This cluster still reads {bytes} of {topics}, such as {example}, from another cluster's objects, and copies them \
         {copying}. Keep that cluster's topics and folder until `klamm backup status` no longer says so."
    ))
}

/// Warns the operator who has just made topics writable. Restored ACLs may hide the status.
pub(super) async fn warn_of_dependence(admin: &Admin) {
    if let Some(text) = admin.backup_status().await.ok().as_ref().and_then(dependence) {
        output::note(format_args!("warning: {text}"));
    }
}

fn status_text(status: &BackupStatus) -> String {
    let newest = status.newest.as_ref().map_or("none".to_owned(), point_text);
    let Some(max_loss) = status.max_loss else {
        let last = status
            .newest
            .map(|_| format!("\nThe last restore point is from {newest}. Its tiered records expire as usual."));
        return format!("{OFF}{}", last.unwrap_or_default());
    };
    let loss = status.newest.and(status.possible_loss);
    let loss = loss.map_or("everything".to_owned(), duration);
    let mut lines = vec![
        (
            "Possible loss",
            format!("{loss} (the limit is {})", exact_duration(max_loss)),
        ),
        ("Newest point", newest),
        (
            "Verified",
            status.verified_at.map_or("not yet".to_owned(), |at| at.utc()),
        ),
        ("Retention", exact_duration(status.retention.unwrap_or_default())),
        (
            "Backup broker",
            status.broker.map_or("none".to_owned(), |id| id.to_string()),
        ),
    ];
    lines.extend(
        status
            .bucket_url
            .iter()
            .zip(&status.generation)
            .map(|(url, generation)| ("Bucket", format!("{url} (generation {generation})"))),
    );
    lines.extend(status.damage.iter().map(|line| ("Damage", line.clone())));
    lines.extend(progress(status).map(|text| ("Progress", text)));
    lines.extend(status.problem.clone().map(|text| ("Problem", text)));
    if !status.excluded_topics.is_empty() {
        lines.push(("Excluded", status.excluded_topics.join(", ")));
    }
    let lines: Vec<String> = lines.iter().map(|(name, text)| format!("{name:15}{text}")).collect();
    lines.join("\n")
}

fn progress(status: &BackupStatus) -> Option<String> {
    let (uploaded, left) = (status.bytes_uploaded, status.bytes_left);
    (uploaded > 0 || left > 0).then(|| format!("{} uploaded, about {} left", size(uploaded), size(left)))
}

fn point_text(point: &NewestRestorePoint) -> String {
    let partitions = counted(point.partitions, "partition");
    let number = if point.round > 0 {
        format!(" (point {})", point.round)
    } else {
        String::new()
    };
    format!("{}: {partitions}, {}{number}", point.time.utc(), size(point.bytes))
}

fn point_json(point: &NewestRestorePoint) -> Value {
    json!({
        "round": point.round,
        "time_ms": point.time.0,
        "duration_ms": point.duration.as_millis() as u64,
        "partitions": point.partitions,
        "bytes": point.bytes,
    })
}

async fn list(common: &Common, admin: &Admin, count: usize) -> Result<(), Failure> {
    let points = admin.list_restore_points().await?;
    let has_flaws = points.iter().take(count).any(|point| flaw(point).is_some());
    let mut table = Table::new(if has_flaws {
        &["ROUND", "TIME", "STATE"]
    } else {
        &["ROUND", "TIME"]
    });
    let mut values = Vec::new();
    for point in points.iter().take(count) {
        values.push(json!({
            "round": point.round,
            "time_ms": point.time.0,
            "until_ms": point.until.0,
            "broken": point.is_broken,
            "disputed": point.is_disputed,
        }));
        let mut row = vec![point.round.to_string(), point.time.utc()];
        row.extend(has_flaws.then(|| flaw(point).unwrap_or("-").to_owned()));
        table.row(row);
    }
    output::print(common.output, &values, |_| table.to_string())?;
    if let Some(oldest) = points.last().filter(|_| points.len() > count) {
        let (older, time) = (counted(points.len() - count, "older point"), oldest.time.utc());
        output::note(format_args!("--all also lists {older}, back to {time}"));
    }
    Ok(())
}

fn flaw(point: &RestorePoint) -> Option<&'static str> {
    point
        .is_broken
        .then_some("broken")
        .or(point.is_disputed.then_some("disputed"))
}

/// `rounds` are newest first.
fn broken_text(rounds: &[u64]) -> String {
    let Some(newest) = rounds.first() else {
        return String::new();
    };
    format!(
        "\nwarning: lost objects have broken {}, up to point {newest}; `klamm backup list --all` marks each one",
        counted(rounds.len(), "restore point")
    )
}

async fn take_point(common: &Common, admin: &Admin) -> Result<NewestRestorePoint, Failure> {
    let request = admin.request_restore_point().await?;
    until(common, admin, "restore point", |status| {
        status.newest.filter(|point| point.requests >= request)
    })
    .await
}

async fn now(common: &Common, admin: &Admin) -> Result<(), Failure> {
    let point = take_point(common, admin).await?;
    output::print(common.output, &point_json(&point), |_| {
        format!("stored the restore point of {}", point_text(&point))
    })
}

async fn verify(common: &Common, admin: &Admin) -> Result<(), Failure> {
    // The operator may have deleted the damaged records, which only a new point shows.
    if !admin.backup_status().await?.damage.is_empty() {
        take_point(common, admin).await?;
    }
    let request = admin.request_backup_verification().await?;
    let status = until(common, admin, "verification", |status| {
        (status.verified_requests >= request).then(|| status.clone())
    })
    .await?;
    let points = admin.list_restore_points().await?;
    let broken = Vec::from_iter(points.iter().filter(|point| point.is_broken).map(|point| point.round));
    let value =
        json!({"verified_at_ms": status.verified_at.map(|at| at.0), "damage": status.damage, "broken_points": broken});
    output::print(common.output, &value, |_| {
        let newest = if status.damage.is_empty() {
            "every object of the newest restore point is intact".to_owned()
        } else {
            status.damage.join("\n")
        };
        newest + &broken_text(&broken)
    })?;
    check_intact(&status)
}

/// Waits as long as the work takes, but gives up on a problem that lasts for the timeout.
async fn until<T>(
    common: &Common,
    admin: &Admin,
    what: &str,
    outcome: impl Fn(&BackupStatus) -> Option<T>,
) -> Result<T, Failure> {
    let mut stop = stop_signals()?;
    tokio::select! {
        outcome = poll(common, admin, what, outcome) => outcome,
        () = stop.recv() => Err(anyhow!("interrupted; the backup goes on (see `klamm backup status`)").into()),
    }
}

async fn poll<T>(
    common: &Common,
    admin: &Admin,
    what: &str,
    outcome: impl Fn(&BackupStatus) -> Option<T>,
) -> Result<T, Failure> {
    let (mut shown, mut advanced) = (None, Instant::now());
    loop {
        let status = admin.backup_status().await?;
        if let Some(outcome) = outcome(&status) {
            return Ok(outcome);
        }
        if status.max_loss.is_none() {
            return Err(Failure::refused(OFF));
        }
        if let Some(conflict) = status.conflict.as_ref().filter(|_| status.is_stale) {
            return Err(Failure::check(conflict.clone()));
        }
        if let Some(line) = progress(&status).filter(|line| shown.as_ref() != Some(line)) {
            output::note(&line);
            (shown, advanced) = (Some(line), Instant::now());
        }
        let unattended = status
            .broker
            .is_none()
            .then_some("no broker with a bucket is available");
        match status.problem.as_deref().or(unattended) {
            Some(problem) if advanced.elapsed() >= common.timeout => {
                return Err(anyhow!("there is no {what} yet, and the cluster keeps trying: {problem}").into());
            }
            Some(_) => {}
            None => advanced = Instant::now(),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
