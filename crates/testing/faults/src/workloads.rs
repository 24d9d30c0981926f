//! The workloads that run beside the main load: a client and group members in their own processes, for faults that hit
//! clients; transactions; a share group; a compacted topic; a consumer with a rack; moves; and clock jumps.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use klamm_client::admin::Admin;
use klamm_verify::{Run, Verdict};

use crate::catch_up;
use crate::client_process::ClientProcess;
use crate::clock_jumps::Baseline;
use crate::compacted::Compacted;
use crate::delayed_end::DelayedEnds;
use crate::fault::{Fault, Step};
use crate::members::Members;
use crate::moves::Moves;
use crate::queue::Queue;
use crate::rack_reader::RackReader;
use crate::scene::Scene;
use crate::storage;
use crate::transactions::Transactions;
use crate::wait::without_probation;

/// The additional workloads of one fault.
pub struct Workloads {
    client: Option<ClientProcess>,
    members: Option<Members>,
    transactions: Option<Transactions>,
    delayed_ends: Option<DelayedEnds>,
    queue: Option<Queue>,
    compacted: Option<Compacted>,
    rack_reader: Option<RackReader>,
    before_jumps: Option<Baseline>,
    moves: Moves,
}

impl Workloads {
    pub async fn start(fault: &Fault, run: &Run) -> anyhow::Result<Workloads> {
        let (bootstrap, topic) = (&run.load().bootstrap, &run.load().topic);
        let admin = run.client().admin();
        if fault.steps.contains(&Step::FallBehind) {
            catch_up::create(&admin, topic).await?;
        }
        let delayed_ends = fault.delayed_ends().map(DelayedEnds::new);
        Ok(Workloads {
            client: if fault.with_client {
                Some(ClientProcess::start(bootstrap, &format!("{topic}-client")).await?)
            } else {
                None
            },
            members: match fault.members {
                Some(protocol) => Some(Members::start(bootstrap, topic, protocol, admin).await?),
                None => None,
            },
            transactions: if fault.with_transactions {
                Some(Transactions::start(run.load(), delayed_ends.clone()).await?)
            } else {
                None
            },
            delayed_ends,
            queue: match fault.queue_consumers {
                0 => None,
                consumers => Some(Queue::start(run.load(), consumers).await?),
            },
            compacted: if fault.with_compaction {
                Some(Compacted::start(run.client(), topic).await?)
            } else {
                None
            },
            rack_reader: None,
            before_jumps: None,
            moves: Moves::default(),
        })
    }

    /// Carries out a step that concerns moves, clocks, storage or one of the additional clients.
    pub async fn perform(&mut self, step: Step, scene: Scene<'_>) -> anyhow::Result<()> {
        match step {
            Step::Move(step) => self.moves.perform(step, scene).await,
            Step::LeadersMoved => {
                scene
                    .wait_for_partitions(|one| one.leader.is_some_and(|node| !scene.victims.contains(&node.0)))
                    .await
            }
            Step::SecondDiskOffline => storage::second_disk_offline(scene).await,
            Step::Tiered => storage::tiered(scene).await,
            Step::Compacted => scene.wait_for_growth("klamm_broker_compaction_freed_bytes_total").await,
            Step::SetClock(offset_seconds) => {
                let baseline = match &mut self.before_jumps {
                    Some(baseline) => baseline,
                    empty => empty.insert(Baseline::read(scene).await?),
                };
                baseline.jump(scene, offset_seconds).await
            }
            Step::ReadFromVictim => {
                let reader = self.rack_reader(scene).await?;
                without_probation(&scene.client.admin(), reader.read_from_victim(scene)).await
            }
            Step::ReadToEnd => self.rack_reader(scene).await?.read_to_end().await,
            Step::DelayEndTxn(_) => self.delayed_ends.as_ref().context("no relay runs")?.inject().await,
            Step::DeliveriesBack => self.queue()?.deliveries_back().await,
            Step::KillConsumer => {
                self.queue()?
                    .kill_consumer(&scene.client.config().bootstrap, scene.topic)
                    .await
            }
            _ => bail!("the step has no implementation"),
        }
    }

    async fn rack_reader(&mut self, scene: Scene<'_>) -> anyhow::Result<&mut RackReader> {
        Ok(match &mut self.rack_reader {
            Some(reader) => reader,
            empty => empty.insert(RackReader::start(scene).await?),
        })
    }

    pub fn client(&mut self) -> anyhow::Result<&mut ClientProcess> {
        let client = self.client.as_mut();
        client.context("this fault has no client process")
    }

    pub fn members(&mut self) -> anyhow::Result<&mut Members> {
        let members = self.members.as_mut();
        members.context("this fault has no member processes")
    }

    pub fn queue(&mut self) -> anyhow::Result<&mut Queue> {
        self.queue.as_mut().context("this fault has no share group")
    }

    /// The coordinator of the transactions.
    pub async fn transaction_coordinator(&self, admin: &Admin) -> anyhow::Result<i32> {
        let transactions = self.transactions.as_ref();
        transactions
            .context("this fault has no transactions")?
            .coordinator(admin)
            .await
    }

    /// Ends all workloads and returns their measurements. Call it after the last write to the load's topic.
    ///
    /// # Errors
    /// A workload has found an anomaly.
    pub async fn finish(&mut self, verdict: &mut Verdict) -> anyhow::Result<BTreeMap<String, Vec<f64>>> {
        let mut figures = BTreeMap::new();
        if let Some(members) = self.members.take() {
            let (finding, stable_after) = members.finish().await?;
            figures.insert("stable after s".to_owned(), stable_after);
            figures.insert("redelivered".to_owned(), vec![finding.redelivered as f64]);
            figures.insert("stale reads".to_owned(), vec![finding.stale_reads as f64]);
        }
        if let Some(transactions) = self.transactions.take() {
            figures.append(&mut transactions.finish(verdict).await?);
        }
        if let Some(queue) = self.queue.take() {
            figures.append(&mut queue.finish(verdict).await?);
        }
        if let Some(client) = self.client.take() {
            let told = client.finish().await;
            told.context("finishing the client that runs in its own process")?
                .add_to(verdict)?;
        }
        if let Some(compacted) = self.compacted.take() {
            figures.insert("records removed %".to_owned(), compacted.finish().await?);
        }
        if let Some(reader) = self.rack_reader.take() {
            figures.insert(
                "consumer caught up after s".to_owned(),
                vec![reader.catch_up_max.as_secs_f64()],
            );
        }
        if let Some(took) = self.moves.healed_after {
            figures.insert("healed after s".to_owned(), vec![took.as_secs_f64()]);
        }
        Ok(figures)
    }
}
