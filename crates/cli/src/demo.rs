//! `klamm demo`: starts three nodes, produces a text file line by line, kills the leader halfway and reads everything
//! back.
//!
//! It uses only what any program could use: the client library, processes and signals. `klamm-verify` checks the
//! result.

use std::collections::VecDeque;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use klamm_client::admin::NewTopic;
use klamm_client::{
    Client, ClientConfig, ConsumerConfig, DeliveryFuture, Producer, ProducerConfig, ProducerRecord, Start,
    TopicPartition,
};
use klamm_text::Encodings;
use klamm_types::{PartitionId, counted};
use klamm_verify::{History, Outcome, Read, Sent, Value, Verdict, check, longest_gap};
use serde_json::json;

use crate::Common;
use crate::dev::{Folder, Nodes, Setup};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::runtime::block_on_this_thread;

const TEXT: &str = include_str!("../../../tests/data/pride-and-prejudice.txt");
const TOPIC: &str = "demo";
/// Lines sent per tick, so that writes are always in progress and a gap becomes visible.
const LINES_PER_TICK: usize = 5;
const TICK: Duration = Duration::from_millis(1);
const READ_MAX: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
pub struct Args {
    /// The text file to send, one record per line [default: a novel of 13,030 lines].
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The directory for the nodes' data [default: a temporary directory, removed at the end].
    #[arg(long = "in", value_name = "DIR")]
    folder: Option<PathBuf>,
}

pub fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    let text = match &args.file {
        Some(path) => {
            klamm_text::read(path, Encodings::Unicode).with_context(|| format!("reading {}", path.display()))?
        }
        None => TEXT.to_owned(),
    };
    let lines: Vec<Bytes> = text
        .lines()
        .map(|line| Bytes::copy_from_slice(line.as_bytes()))
        .collect();
    if lines.len() < 100 {
        return Err(Failure::usage(format!(
            "the file has {}; the demo needs at least 100",
            counted(lines.len(), "line")
        )));
    }
    // The demo usually follows a build, whose writeback would delay the nodes' syncs.
    if let Ok(program) = std::env::current_exe().and_then(std::fs::File::open) {
        klamm_os::file::finish_writeback(&program);
    }
    let teller = Teller {
        format: common.output,
        begin: Instant::now(),
    };
    let is_temporary = args.folder.is_none();
    let folder = args
        .folder
        .unwrap_or_else(|| std::env::temp_dir().join(format!("klamm-demo-{}", std::process::id())));
    let told = block_on_this_thread(tell(&teller, &lines, &folder))??;
    if told.is_good() && is_temporary {
        let _ = std::fs::remove_dir_all(&folder);
    }
    told.conclude(&teller, &folder)
}

/// Prints each step as it happens. With JSON output only the final result is printed.
struct Teller {
    format: Format,
    begin: Instant,
}

impl Teller {
    fn say(&self, text: impl AsRef<str>) {
        if self.format == Format::Table {
            println!("{:6.2} s  {}", self.begin.elapsed().as_secs_f64(), text.as_ref());
        }
    }
}

/// The results of the demo.
struct Told {
    verdict: Verdict,
    /// Every line was read back unchanged.
    intact: bool,
    write_gap: Option<Duration>,
    victim: i32,
    was_controller: bool,
}

async fn tell(teller: &Teller, lines: &[Bytes], folder: &Path) -> anyhow::Result<Told> {
    teller.say(format!("starting three nodes under {}", folder.display()));
    let nodes = Arc::new(Nodes::new(&Folder::new(folder), 3, 0, Setup::default())?);
    nodes.start_all().await?;
    let bootstrap = nodes.cluster().bootstrap;
    teller.say(format!("ready: {bootstrap}"));
    let outcome = play(teller, lines, &nodes, &bootstrap).await;
    nodes.stop().await;
    outcome
}

async fn play(teller: &Teller, lines: &[Bytes], nodes: &Nodes, bootstrap: &str) -> anyhow::Result<Told> {
    let config = ClientConfig {
        connect_timeout: Duration::from_secs(1),
        ..ClientConfig::new(bootstrap)
    };
    let client = Client::connect(config).await.context("connecting")?;
    let admin = client.admin();
    admin
        .create_topic(NewTopic::new(TOPIC).partitions(1).replication_factor(3))
        .await
        .context("creating the topic")?;
    let topic = admin.describe_topic(TOPIC).await?;
    let leader = topic.partitions[0].leader.context("the partition has no leader")?;
    let controller = admin.describe_quorum().await?.leader;
    let was_controller = controller == Some(leader);
    teller.say(format!(
        "topic {TOPIC}: one partition, three replicas; writes are acknowledged once all in-sync replicas flush them"
    ));
    let role = if was_controller {
        "also the active controller"
    } else {
        "not the active controller"
    };
    teller.say(format!(
        "node {leader} is the leader ({role}); producing {} lines",
        lines.len()
    ));
    let producer = client.producer(ProducerConfig::default())?;
    let mut run = Run::new(&producer, teller);
    run.produce(lines, 0..lines.len() / 2).await?;
    let struck = run.begin.elapsed();
    nodes
        .get(leader.0)
        .context("the leader is not one of the nodes")?
        .1
        .kill();
    teller.say(format!(
        "kill -9 node {leader}, with {} lines acknowledged",
        run.acknowledged
    ));
    run.struck = Some((struck, (lines.len() / 2) as u64));
    run.produce(lines, lines.len() / 2..lines.len()).await?;
    run.wait_for_all().await;
    let mut history = run.history;
    producer.close().await;
    let after = admin.describe_topic(TOPIC).await?;
    let new = after.partitions[0]
        .leader
        .map_or_else(|| "no node".to_owned(), |node| format!("node {node}"));
    teller.say(format!(
        "all lines are acknowledged; {new} is now the leader; reading back from the surviving nodes"
    ));
    let intact = read_back(&client, lines, &mut history).await?;
    Ok(Told {
        verdict: check(&history),
        intact,
        write_gap: longest_gap(&history, 0, struck).map(|gap| gap.length),
        victim: leader.0,
        was_controller,
    })
}

/// Produces the lines and records the outcomes.
struct Run<'a> {
    producer: &'a Producer,
    teller: &'a Teller,
    begin: Instant,
    waiting: VecDeque<(u64, DeliveryFuture)>,
    history: History,
    acknowledged: u64,
    /// When the leader was killed, and the first line after that. Cleared once that line is acknowledged.
    struck: Option<(Duration, u64)>,
}

impl<'a> Run<'a> {
    fn new(producer: &'a Producer, teller: &'a Teller) -> Self {
        let (waiting, history) = (VecDeque::new(), History::default());
        Self {
            producer,
            teller,
            begin: Instant::now(),
            waiting,
            history,
            acknowledged: 0,
            struck: None,
        }
    }

    async fn produce(&mut self, lines: &[Bytes], range: std::ops::Range<usize>) -> anyhow::Result<()> {
        let mut tick = tokio::time::interval(TICK);
        for number in range {
            let record = ProducerRecord::to(TOPIC)
                .partition(0)
                .key(number.to_string())
                .value(lines[number].clone());
            let delivery = self.producer.send(record).await.context("sending a line")?;
            self.waiting.push_back((number as u64, delivery));
            if number % LINES_PER_TICK == 0 {
                self.note_until(tick.tick()).await;
            }
        }
        Ok(())
    }

    /// Records finished deliveries until `then` completes.
    async fn note_until(&mut self, then: impl Future) {
        let mut then = std::pin::pin!(then);
        loop {
            tokio::select! {
                biased;
                _ = &mut then => return,
                outcome = first(&mut self.waiting) => self.note(outcome),
            }
        }
    }

    /// Waits for all outstanding deliveries.
    async fn wait_for_all(&mut self) {
        while !self.waiting.is_empty() {
            let outcome = first(&mut self.waiting).await;
            self.note(outcome);
        }
    }

    fn note(&mut self, outcome: Result<i64, klamm_client::ProduceError>) {
        let Some((number, _)) = self.waiting.pop_front() else {
            return;
        };
        let outcome = match outcome {
            Ok(offset) => {
                self.acknowledged += 1;
                if let Some((struck, _)) = self.struck.take_if(|(_, line)| number >= *line) {
                    let after = (self.begin.elapsed() - struck).as_millis();
                    self.teller
                        .say(format!("first acknowledgement {after} ms after the kill"));
                }
                Outcome::Acknowledged {
                    offset,
                    at: self.begin.elapsed(),
                }
            }
            Err(error) if error.may_have_had_effect() => Outcome::Unknown,
            Err(_) => Outcome::Failed,
        };
        let value = Value { producer: 0, number };
        self.history.partition(0).sent.push(Sent { value, outcome });
    }
}

/// Waits for the oldest delivery, which stays in the queue. Never returns while the queue is empty.
async fn first(waiting: &mut VecDeque<(u64, DeliveryFuture)>) -> Result<i64, klamm_client::ProduceError> {
    match waiting.front_mut() {
        Some((_, delivery)) => delivery.await.map(|delivery| delivery.offset.0),
        None => std::future::pending().await,
    }
}

/// Reads the whole partition and returns whether every line is unchanged.
async fn read_back(client: &Client, lines: &[Bytes], history: &mut History) -> anyhow::Result<bool> {
    let end = client
        .admin()
        .list_offset(TOPIC, PartitionId(0), klamm_client::admin::OffsetSpec::Latest)
        .await?;
    let end = end.context("the topic is empty")?.offset.0;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign([(TopicPartition::new(TOPIC, 0), Start::Earliest)]);
    let (mut next, mut intact, begin) = (0, true, Instant::now());
    let reads = history.partition(0).reads.entry(0).or_default();
    while next < end {
        ensure!(
            begin.elapsed() < READ_MAX,
            "only {next} of {end} records could be read within {READ_MAX:?}"
        );
        for record in consumer
            .poll(Duration::from_millis(500))
            .await
            .context("reading back")?
        {
            next = record.offset.0 + 1;
            let key = record.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
            let number: Option<u64> = key.and_then(|key| key.parse().ok());
            let sent = number.and_then(|number| lines.get(usize::try_from(number).ok()?));
            intact &= sent.is_some() && sent == record.value.as_ref();
            reads.push(Read {
                offset: record.offset.0,
                value: number.map(|number| Value { producer: 0, number }),
            });
        }
    }
    Ok(intact)
}

impl Told {
    fn is_good(&self) -> bool {
        self.verdict.is_good() && self.intact && self.write_gap.is_some()
    }

    fn conclude(self, teller: &Teller, folder: &Path) -> Result<ExitCode, Failure> {
        let verdict = &self.verdict;
        let write_gap_ms = self.write_gap.map(|gap| (gap.as_secs_f64() * 10_000.0).round() / 10.0);
        let good = self.is_good();
        teller.say(format!(
            "{} acknowledged, {} read: {} lost, {} duplicated, {} reordered",
            verdict.acknowledged, verdict.read, verdict.lost, verdict.doubled, verdict.reordered
        ));
        teller.say(match write_gap_ms {
            Some(ms) => format!("writes were unavailable for {ms} ms"),
            None => "writes never resumed".to_owned(),
        });
        teller.say(if good {
            "verdict: no acknowledged record was lost, duplicated or reordered"
        } else {
            "verdict: BAD"
        });
        if teller.format == Format::Json {
            let value = json!({
                "acknowledged": verdict.acknowledged,
                "read": verdict.read,
                "lost": verdict.lost,
                "doubled": verdict.doubled,
                "reordered": verdict.reordered,
                "inconsistent": verdict.inconsistent,
                "intact": self.intact,
                "write_gap_ms": write_gap_ms,
                "killed_node": self.victim,
                "killed_node_was_controller": self.was_controller,
            });
            output::print_out(&value.to_string())?;
        }
        if good {
            return Ok(ExitCode::SUCCESS);
        }
        let examples = serde_json::to_string_pretty(&verdict.examples).unwrap_or_default();
        Err(Failure::check(format!(
            "the cluster violated its guarantees; the nodes' data is in {}\n{examples}",
            folder.display()
        )))
    }
}
