//! `klamm backup`: shows the state of the backups, lists the restore points, or takes one now.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use klamm_client::admin::{Admin, BackupStatus, NewestRestorePoint};
use klamm_types::counted;
use serde_json::{Value, json};

use super::connect;
use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::runtime::stop_signals;
use crate::units::{duration, exact_duration, size};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const OFF: &str = "Backups are off. The cluster setting klamm.backup.max.loss.ms turns them on.";

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show how much a restore would lose now. Exits with 5 if that exceeds klamm.backup.max.loss.ms.
    Status,
    /// List the restore points in the bucket, newest first.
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
}

pub async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    match command {
        Command::Status => status(common, &admin).await,
        Command::List { last, all } => list(common, &admin, if all { usize::MAX } else { last }).await,
        Command::Now => now(common, &admin).await,
    }
}

async fn status(common: &Common, admin: &Admin) -> Result<(), Failure> {
    let status = admin.backup_status().await?;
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
    });
    output::print(common.output, &value, |_| status_text(&status))?;
    match status.is_late() {
        true => Err(Failure::check(
            "a restore would lose more than klamm.backup.max.loss.ms allows",
        )),
        false => Ok(()),
    }
}

fn status_text(status: &BackupStatus) -> String {
    let newest = status.newest.as_ref().map_or("none".to_owned(), point_text);
    let Some(max_loss) = status.max_loss else {
        let last = status
            .newest
            .map(|_| format!("\nThe last restore point is from {newest}."));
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
        ("Retention", exact_duration(status.retention.unwrap_or_default())),
        (
            "Backup broker",
            status.broker.map_or("none".to_owned(), |id| id.to_string()),
        ),
    ];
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
    format!("{}: {partitions}, {}", point.time.utc(), size(point.bytes))
}

fn point_json(point: &NewestRestorePoint) -> Value {
    json!({
        "time_ms": point.time.0,
        "duration_ms": point.duration.as_millis() as u64,
        "partitions": point.partitions,
        "bytes": point.bytes,
    })
}

async fn list(common: &Common, admin: &Admin, count: usize) -> Result<(), Failure> {
    let points = admin.list_restore_points().await?;
    let (mut values, mut table) = (Vec::new(), Table::new(&["ROUND", "TIME"]));
    for point in points.iter().take(count) {
        values.push(json!({"round": point.round, "time_ms": point.time.0, "until_ms": point.until.0}));
        // `--as-of` chooses a point by this time.
        table.row(vec![point.round.to_string(), point.until.utc()]);
    }
    output::print(common.output, &values, |_| table.to_string())?;
    if let Some(oldest) = points.last().filter(|_| points.len() > count) {
        let (older, time) = (counted(points.len() - count, "older point"), oldest.until.utc());
        output::note(format_args!("--all also lists {older}, back to {time}"));
    }
    Ok(())
}

async fn now(common: &Common, admin: &Admin) -> Result<(), Failure> {
    let mut stop = stop_signals()?;
    let request = admin.request_restore_point().await?;
    let point = tokio::select! {
        point = fulfilled(common, admin, request) => point?,
        () = stop.recv() => return Err(anyhow!("interrupted; the backup goes on (see `klamm backup status`)").into()),
    };
    output::print(common.output, &point_json(&point), |_| {
        format!("stored the restore point of {}", point_text(&point))
    })
}

/// Waits as long as the upload takes, but gives up on a problem that lasts for the timeout.
async fn fulfilled(common: &Common, admin: &Admin, request: u64) -> Result<NewestRestorePoint, Failure> {
    let (mut shown, mut advanced) = (None, Instant::now());
    loop {
        let status = admin.backup_status().await?;
        if let Some(point) = status.newest.filter(|point| point.requests >= request) {
            return Ok(point);
        }
        if status.max_loss.is_none() {
            return Err(Failure::refused(OFF));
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
                return Err(anyhow!("there is no restore point yet, and the cluster keeps trying: {problem}").into());
            }
            Some(_) => {}
            None => advanced = Instant::now(),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
