//! `klamm set-aside export`: one pass over the segments finds the outcomes of transactions, and a second writes the records.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use klamm_log::RealDisk;
use klamm_partition::set_aside::Entry;
use klamm_record::{Batch, DECOMPRESSED_SIZE_MAX, EndTxnMarker, TxnResult};
use klamm_types::{Offset, ProducerId, counted};
use serde::Serialize;

use super::Selection;
use super::line::Line;
use crate::failure::Failure;
use crate::{Common, output};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Write to this new file instead of standard output.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Include the records of transactions whose outcome the entry does not contain.
    #[arg(long)]
    include_undecided: bool,
}

/// The exported records, and everything that was left out.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Tally {
    records: u64,
    aborted: u64,
    undecided: u64,
    damaged_bytes: u64,
}

pub fn run(common: &Common, args: &Args) -> Result<(), Failure> {
    let entry = args.selection.entry()?;
    let outcomes = Outcomes::read(&entry, args.include_undecided.then_some(TxnResult::Commit))?;
    let tally = match &args.to {
        Some(path) => write_file(&entry, &outcomes, path).with_context(|| format!("writing {}", path.display()))?,
        None => write(&entry, &outcomes, &mut io::stdout().lock())?,
    };
    let summary = format!(
        "exported {}, left out {} of aborted transactions",
        counted(tally.records, "record"),
        tally.aborted
    );
    match args.to {
        Some(_) => output::print(common.output, &tally, |_| summary)?,
        None => output::note(summary),
    }
    if entry
        .segments
        .first()
        .is_some_and(|first| first.path.with_file_name(klamm_log::TIERED_EPOCHS_FILE).exists())
    {
        output::note(format_args!(
            "warning: {} was tiered, so the export lacks the earlier records, which are only in the bucket; `klamm doctor` \
             says how to bring them back",
            entry.topic
        ));
    }
    if tally.undecided > 0 || tally.damaged_bytes > 0 {
        let error = anyhow!(
            "the export lacks {} and {} of undecided transactions (see --include-undecided)",
            counted(tally.damaged_bytes, "damaged byte"),
            counted(tally.undecided, "record")
        );
        return Err(Failure::new(Failure::CHECK, error));
    }
    Ok(())
}

/// The file is durable on success, because the operator may discard the entry next.
fn write_file(entry: &Entry, outcomes: &Outcomes, path: &Path) -> anyhow::Result<Tally> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let tally = write(entry, outcomes, &mut file).inspect_err(|_| drop(fs::remove_file(path)))?;
    file.sync_all()?;
    if let Some(parent) = path.canonicalize()?.parent() {
        File::open(parent)?.sync_all()?;
    }
    Ok(tally)
}

fn write(entry: &Entry, outcomes: &Outcomes, out: &mut dyn Write) -> anyhow::Result<Tally> {
    let (mut out, mut tally) = (BufWriter::new(out), Tally::default());
    for segment in &entry.segments {
        let skipped = segment.salvage(&RealDisk, |batch| {
            let count = u64::try_from(batch.records_count()).unwrap_or(0);
            match outcomes.of(&batch) {
                _ if batch.header().attributes.is_control() => {}
                None => tally.undecided += count,
                Some(TxnResult::Abort) => tally.aborted += count,
                Some(TxnResult::Commit) => {
                    for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
                        serde_json::to_writer(&mut out, &Line::new(entry.partition, &record?))?;
                        writeln!(out)?;
                    }
                    tally.records += count;
                }
            }
            anyhow::Ok(())
        })?;
        tally.damaged_bytes += skipped;
    }
    out.flush()?;
    Ok(tally)
}

struct Outcomes {
    /// For each producer, the last marker of each run of equal results.
    markers: BTreeMap<ProducerId, Vec<(Offset, TxnResult)>>,
    /// The assumed result of a transaction without a marker.
    assumed: Option<TxnResult>,
}

impl Outcomes {
    fn read(entry: &Entry, assumed: Option<TxnResult>) -> anyhow::Result<Outcomes> {
        let mut outcomes = Outcomes {
            markers: BTreeMap::new(),
            assumed,
        };
        for segment in &entry.segments {
            segment.salvage(&RealDisk, |batch| {
                if let Some(marker) = EndTxnMarker::from_batch(&batch) {
                    let runs = outcomes.markers.entry(batch.header().producer_id).or_default();
                    runs.pop_if(|(_, result)| *result == marker.result);
                    runs.push((batch.base_offset(), marker.result));
                }
                anyhow::Ok(())
            })?;
        }
        Ok(outcomes)
    }

    fn of(&self, batch: &Batch) -> Option<TxnResult> {
        if !batch.header().attributes.is_transactional() {
            return Some(TxnResult::Commit);
        }
        let runs = self
            .markers
            .get(&batch.header().producer_id)
            .map_or(&[][..], Vec::as_slice);
        let next = runs.get(runs.partition_point(|(offset, _)| *offset < batch.base_offset()));
        next.map(|(_, result)| *result).or(self.assumed)
    }
}

#[cfg(test)]
mod tests {
    use klamm_partition::set_aside;
    use klamm_record::{BatchBuilder, BatchOptions, Header, MarkerBatch};
    use klamm_types::{LeaderEpoch, ProducerEpoch, Sequence, Timestamp, TopicId};

    use super::*;

    fn batch(offset: i64, result: Option<TxnResult>) -> Batch {
        let mut options = BatchOptions {
            transactional: true,
            base_offset: Offset(offset),
            ..BatchOptions::default()
        };
        options.producer.producer_id = ProducerId(7);
        options.producer.producer_epoch = ProducerEpoch(0);
        options.producer.base_sequence = Sequence(0);
        let Some(result) = result else {
            let mut builder = BatchBuilder::new(options);
            builder
                .append(Timestamp(5), Some(b"\xff\n"), None, &[Header::new("h", "")])
                .unwrap();
            return builder.build().unwrap();
        };
        let marker = MarkerBatch {
            marker: EndTxnMarker {
                result,
                coordinator_epoch: 0,
            },
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            timestamp: Timestamp(5),
            base_offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
        };
        marker.build().unwrap()
    }

    #[test]
    fn committed_records_keep_every_byte_and_the_others_are_counted() {
        let data = tempfile::tempdir().unwrap();
        let stray = data.path().join(format!("t-3.{}.1-stray", TopicId::ZERO));
        let results = [None, Some(TxnResult::Abort), None, Some(TxnResult::Commit), None];
        let batches = (0..)
            .zip(results)
            .flat_map(|(offset, result)| batch(offset, result).into_bytes());
        fs::create_dir(&stray).unwrap();
        fs::write(
            stray.join("00000000000000000000.log"),
            Vec::from_iter(batches.chain(*b"torn")),
        )
        .unwrap();
        let entry = set_aside::list(&RealDisk, data.path()).unwrap().remove(0);

        let mut text = Vec::new();
        let tally = write(&entry, &Outcomes::read(&entry, None).unwrap(), &mut text).unwrap();
        assert_eq!(
            tally,
            Tally {
                records: 1,
                aborted: 1,
                undecided: 1,
                damaged_bytes: 4
            }
        );
        assert!(text.starts_with(br#"{"partition":3,"offset":2,"#));
        let record = serde_json::from_slice::<Line>(&text)
            .unwrap()
            .into_record("t".into())
            .unwrap();
        assert_eq!((record.key.as_deref(), record.value), (Some(&b"\xff\n"[..]), None));
        assert_eq!(
            (record.timestamp, record.headers),
            (Some(Timestamp(5)), vec![Header::new("h", "")])
        );
    }
}
