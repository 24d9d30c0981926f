//! `klamm verify --before-restore` and `--after-restore`: a load that keeps a journal of its commits, and the check of a
//! restored cluster against that journal.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use klamm_types::counted;
use klamm_verify::drill::{Commit, Header, Report, judge};
use klamm_verify::{DrillRun, Load, read_restored};
use serde::Serialize;
use serde_json::json;

use crate::failure::Failure;
use crate::runtime::stop_signals;
use crate::{Common, output};

const PARTITIONS_MAX: i32 = 10_000;

/// Runs for `duration` or until a signal, also if the cluster disappears meanwhile.
pub async fn before(common: &Common, load: Load, duration: Duration, path: &Path) -> Result<ExitCode, Failure> {
    let writing = || format!("writing {}", path.display());
    let mut journal = File::create_new(path).with_context(writing)?;
    let header = Header {
        topic: load.topic.clone(),
        partitions: load.partitions,
    };
    write_line(&mut journal, &header).with_context(writing)?;
    let mut stop = stop_signals()?;
    let mut run = DrillRun::start(load).await.context("starting the load")?;
    output::note(format_args!(
        "transactions and a group are running on topic {}",
        header.topic
    ));
    let (end, mut count) = (tokio::time::Instant::now() + duration, 0_usize);
    loop {
        tokio::select! {
            biased;
            Some(commit) = run.commits.recv() => write_line(&mut journal, &commit).with_context(writing)?,
            () = tokio::time::sleep_until(end) => break,
            () = stop.recv() => break,
        }
        count += 1;
    }
    let value = json!({"topic": header.topic, "acknowledged": count});
    output::print(common.output, &value, |_| {
        format!(
            "{} lists {}",
            path.display(),
            counted(count, "acknowledged transaction")
        )
    })?;
    match count {
        0 => Err(Failure::new(
            Failure::UNREACHABLE,
            anyhow!("no transaction was acknowledged"),
        )),
        _ => Ok(ExitCode::SUCCESS),
    }
}

pub async fn after(common: &Common, load: Load, max_loss: Duration, path: &Path) -> Result<ExitCode, Failure> {
    let read = read_journal(path).with_context(|| format!("reading {} as a journal", path.display()));
    let (Header { topic, partitions }, commits) = read.map_err(|error| Failure::new(Failure::USAGE, error))?;
    let restored = read_restored(Load {
        topic,
        partitions,
        ..load
    })
    .await;
    let restored = restored.context("reading the restored topics")?;
    let report = judge(&commits, &restored, max_loss.as_millis().try_into().unwrap_or(u64::MAX));
    output::print(common.output, &report, to_text)?;
    match (report.anomaly_count, report.restored) {
        (1.., _) => Err(Failure::check(
            "the restored cluster is inconsistent or has lost too much",
        )),
        (0, 0) => Err(Failure::new(
            Failure::UNREACHABLE,
            anyhow!("no transaction was restored, so nothing was checked; let the load run for longer"),
        )),
        (0, _) => Ok(ExitCode::SUCCESS),
    }
}

fn write_line(journal: &mut File, value: &impl Serialize) -> anyhow::Result<()> {
    Ok(journal.write_all((serde_json::to_string(value)? + "\n").as_bytes())?)
}

fn read_journal(path: &Path) -> anyhow::Result<(Header, Vec<Commit>)> {
    let mut lines = BufReader::new(File::open(path)?).lines();
    let header: Header = serde_json::from_str(&lines.next().context("the file is empty")??)?;
    anyhow::ensure!(
        (1..=PARTITIONS_MAX).contains(&header.partitions),
        "the number of partitions is invalid"
    );
    let commits = lines.map(|line| Ok(serde_json::from_str(&line?)?));
    Ok((header, commits.collect::<anyhow::Result<_>>()?))
}

fn to_text(report: &Report) -> String {
    let time = |ms: u64| format!("{}.{:03} s", ms / 1000, ms % 1000);
    let mut lines = vec![
        format!(
            "{} acknowledged, {} restored, {} lost",
            counted(report.acknowledged, "transaction"),
            report.restored,
            report.lost
        ),
        format!(
            "the loss covers {}; the bound is {}",
            time(report.loss_ms),
            time(report.max_loss_ms)
        ),
        format!("the group had copied {}", counted(report.copied, "record")),
    ];
    lines.extend(report.anomalies.iter().map(|anomaly| format!("anomaly: {anomaly}")));
    if let unlisted @ 1.. = report.anomaly_count - report.anomalies.len() {
        lines.push(format!("and {unlisted} more"));
    }
    if report.anomaly_count == 0 && report.restored > 0 {
        lines.push(
            "verdict: every transaction is whole, the group matches its output, and the loss is within the bound"
                .into(),
        );
    }
    lines.join("\n")
}
