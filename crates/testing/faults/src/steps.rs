//! Carries out the steps of a fault one after the other, and records when each partition was hit.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::admin::{Admin, ConfigResource, TopicDescription};
use klamm_verify::Run;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use crate::ask::{self, Asker};
use crate::catch_up::{self, CatchUp, Leaders};
use crate::damage::{damage, log_ends};
use crate::diagnosis::{Course, Expected};
use crate::fault::{Ask, LinkFault, Loss, Step, Trouble, Ways};
use crate::ledger::{Gaps, Ledger};
use crate::loss::LossCauses;
use crate::node_disk::SmallDisk;
use crate::scene::Scene;
use crate::starvation::Starvation;
use crate::testbed::Testbed;
use crate::wait::{LOOK_INTERVAL, LOOK_MAX, demoted, in_sync, seen, steady};
use crate::workloads::Workloads;
use crate::{flood, why};

/// Writes are back once every partition has this many new acknowledgements.
const BACK: u64 = 10;
/// How long victims that were far behind may take to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(900);
/// A broker that is dead or cut off must be fenced within this time.
const FENCED_MAX: Duration = Duration::from_secs(10);

/// One blow to the victims: when it came, and the partitions it affected.
struct Struck {
    at: Duration,
    partitions: Vec<i32>,
}

/// What the steps have measured.
pub struct Done {
    blows: Vec<Struck>,
    pub metadata_gap: Option<Duration>,
    pub causes: LossCauses,
    /// The times of the catch-up, and the percentage of the usual throughput that must be kept meanwhile.
    pub catch_up: Option<(CatchUp, u32)>,
    /// Other measurements, by name.
    pub figures: BTreeMap<String, Vec<f64>>,
}

impl Done {
    /// The time of the first blow, and the partitions that it affected.
    pub fn first_blow(&self) -> Option<(Duration, &[i32])> {
        self.blows.first().map(|blow| (blow.at, &blow.partitions[..]))
    }

    pub fn last_blow(&self) -> Option<Duration> {
        self.blows.last().map(|blow| blow.at)
    }

    /// The gaps of every affected partition, for each blow in turn.
    pub fn gaps(&self, ledger: &Ledger) -> Vec<Gaps> {
        let ends = self.blows.iter().skip(1).map(|next| next.at).chain([Duration::MAX]);
        let of_blow = |(blow, until): (&Struck, Duration)| {
            let gaps = blow
                .partitions
                .iter()
                .map(|&partition| ledger.gaps(partition, blow.at, until));
            gaps.collect::<Vec<_>>()
        };
        self.blows.iter().zip(ends).flat_map(of_blow).collect()
    }
}

/// All brokers, and the victims among them.
pub struct Hit {
    pub brokers: Vec<i32>,
    pub victims: Vec<i32>,
}

pub struct Steps<'a> {
    testbed: &'a mut Testbed,
    run: &'a Run,
    admin: Admin,
    asker: Asker,
    workloads: &'a mut Workloads,
    brokers: Vec<i32>,
    victims: Vec<i32>,
    blows: Vec<Struck>,
    metadata_gap: Option<Duration>,
    causes: LossCauses,
    course: Course,
    starvations: Vec<Starvation>,
    usual: Option<(Duration, Duration)>,
    catch_up: Option<(CatchUp, u32)>,
    figures: BTreeMap<String, Vec<f64>>,
}

impl<'a> Steps<'a> {
    pub fn new(
        testbed: &'a mut Testbed,
        run: &'a Run,
        asker: Asker,
        hit: Hit,
        workloads: &'a mut Workloads,
    ) -> Steps<'a> {
        Steps {
            testbed,
            admin: run.client().admin(),
            run,
            asker,
            workloads,
            brokers: hit.brokers,
            victims: hit.victims,
            blows: Vec::new(),
            metadata_gap: None,
            causes: LossCauses::default(),
            course: Course::default(),
            starvations: Vec::new(),
            usual: None,
            catch_up: None,
            figures: BTreeMap::new(),
        }
    }

    pub async fn all(&mut self, steps: &[Step]) -> anyhow::Result<()> {
        for step in steps {
            match step {
                Step::Each(inner) => {
                    for victim in self.victims.clone() {
                        self.with_victims(vec![victim], inner).await?;
                    }
                }
                Step::Others(inner) => self.with_victims(self.others(), inner).await?,
                Step::Another(inner) => {
                    let controller = self.admin.describe_quorum().await?.leader.map(|node| node.0);
                    let other = self.others().into_iter().find(|&broker| Some(broker) != controller);
                    self.with_victims(Vec::from_iter(other), inner).await?;
                }
                Step::Times(times, inner) => {
                    for _ in 0..*times {
                        Box::pin(self.all(inner)).await?;
                    }
                }
                step => self.one(*step).await.with_context(|| format!("at {step:?}"))?,
            }
        }
        Ok(())
    }

    async fn with_victims(&mut self, victims: Vec<i32>, steps: &[Step]) -> anyhow::Result<()> {
        let all = std::mem::replace(&mut self.victims, victims);
        Box::pin(self.all(steps)).await?;
        self.victims = all;
        Ok(())
    }

    fn others(&self) -> Vec<i32> {
        let others = self.brokers.iter().filter(|broker| !self.victims.contains(broker));
        others.copied().collect()
    }

    async fn one(&mut self, step: Step) -> anyhow::Result<()> {
        let victims = self.victims.clone();
        if let Some(expected) = self.course.before(step, &victims) {
            self.testbed.diagnose(expected).await?;
        }
        match step {
            Step::Kill => self.end(Signal::KILL).await,
            Step::KillWithAddress => self.kill_with_address().await,
            Step::Terminate => self.end(Signal::TERM).await,
            Step::Pause => {
                self.strike().await?;
                self.testbed.cluster.signal(&victims, Signal::STOP).await
            }
            Step::Resume => self.testbed.cluster.signal(&victims, Signal::CONT).await,
            Step::Start => self.testbed.cluster.start(&victims).await,
            Step::Damage(what) => {
                let topic = &self.run.load().topic;
                victims
                    .iter()
                    .try_for_each(|&victim| damage(what, &self.testbed.cluster.data(victim)?, topic))
            }
            Step::Fill => self.fill(SmallDisk::fill).await,
            Step::FillAlmost => self.fill(SmallDisk::fill_almost).await,
            Step::Free => victims
                .iter()
                .try_for_each(|victim| self.testbed.small_disk(*victim)?.free()),
            Step::LinkFault(ways, link_fault) => {
                self.strike().await?;
                self.testbed.set_link_fault(ways, link_fault, &victims)
            }
            Step::Reset => {
                self.strike().await?;
                self.testbed.reset()
            }
            Step::Clear => self.testbed.clear(),
            Step::Trouble(trouble) => self.break_disks(trouble).await,
            Step::Mend => self.mend(),
            Step::LosePower => {
                self.causes.power_lost = Some(self.run.elapsed());
                for &victim in &victims {
                    self.testbed.breakable_disk(victim)?.lose_power()?;
                }
                Ok(())
            }
            Step::WritesBack => steady(self.run, BACK, "writes did not resume").await,
            Step::OutOfSync => self.out_of_sync().await,
            Step::InSync => in_sync(&self.admin, &self.run.load().topic).await,
            Step::Wait(length) => {
                sleep(length).await;
                Ok(())
            }
            Step::Watch(length) => {
                self.strike().await?;
                sleep(length).await;
                Ok(())
            }
            Step::Ask(ask) => self.ask(ask).await,
            step => self.beside(step).await,
        }
    }

    async fn fill(&mut self, fill: fn(&SmallDisk) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.strike().await?;
        let mut victims = self.victims.iter();
        // Filling takes up to half a second. The load shares this runtime, and its pause would count as a write gap.
        tokio::task::block_in_place(|| victims.try_for_each(|victim| fill(self.testbed.small_disk(*victim)?)))
    }

    async fn break_disks(&mut self, trouble: Trouble) -> anyhow::Result<()> {
        self.strike().await?;
        // A second disk may hold only followers, so the gaps of all partitions count.
        if let (Trouble::Dead | Trouble::Hang, Some(blow)) = (trouble, self.blows.last_mut()) {
            blow.partitions = (0..self.run.load().partitions).collect();
        }
        for &victim in &self.victims {
            let disk = self.testbed.breakable_disk(victim)?;
            disk.set(trouble, &self.run.load().topic);
        }
        Ok(())
    }

    async fn kill_with_address(&mut self) -> anyhow::Result<()> {
        self.strike().await?;
        self.testbed
            .set_link_fault(Ways::ToAddresses, LinkFault::Cut, &self.victims)?;
        self.testbed.cluster.signal(&self.victims, Signal::KILL).await?;
        self.testbed.cluster.ended(&self.victims).await
    }

    /// Steps that concern the clients beside the load, the bucket, and brokers that are far behind.
    async fn beside(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Member(act) => self.workloads.members()?.act(act).await,
            Step::PauseClient => self.workloads.client()?.pause().await,
            Step::ResumeClient => self.workloads.client()?.resume(),
            Step::ClientBack => self.workloads.client()?.back().await,
            Step::FallBehind => {
                let bytes = self.testbed.behind_bytes;
                catch_up::fill(self.run.client(), &self.run.load().topic, bytes).await
            }
            Step::Usual(length) => {
                let from = self.run.elapsed();
                sleep(length).await;
                self.usual = Some((from, self.run.elapsed()));
                Ok(())
            }
            Step::CatchUp(percent) => self.catch_up(percent).await,
            Step::LargeRecords(count) => self.large_records(count).await,
            Step::Flood(partitions) => {
                let http = self.testbed.cluster.http(self.brokers[0])?;
                let took = flood::run(self.run.client(), &http, &self.run.load().topic, partitions).await?;
                self.measured("flood ms", [took]);
                Ok(())
            }
            Step::Outage(trouble) => {
                self.strike().await?;
                self.testbed.bucket()?.set(trouble, &self.run.load().topic);
                Ok(())
            }
            Step::OutageOver => {
                let bucket = self.testbed.bucket()?;
                ensure!(bucket.hits() > 0, "the bucket was never used during its outage");
                bucket.mend();
                Ok(())
            }
            Step::Fenced => self.fenced().await,
            Step::Demoted => self.demoted().await,
            Step::SlowBrokerAction(_) if !self.testbed.runs_own_klamm() => Ok(()),
            Step::SlowBrokerAction(action) => {
                let scene = Scene::new(self.testbed, self.run, &self.victims);
                let cluster = ConfigResource::ClusterDefaults;
                scene
                    .configure(&cluster, "klamm.slow.broker.action", Some(action))
                    .await
            }
            Step::Starve => self.starve().await,
            Step::StopStarving => {
                self.starvations.clear();
                Ok(())
            }
            Step::TakesRecord(max) => {
                for victim in self.victims.clone() {
                    let took = ask::take_record(self.run.client(), &self.run.load().topic, victim, max).await?;
                    // Only the last value is kept: the first one includes the creation of the topic.
                    self.measured("serves again ms", [took]);
                }
                Ok(())
            }
            step => {
                let scene = Scene::new(self.testbed, self.run, &self.victims);
                self.workloads.perform(step, scene).await
            }
        }
    }

    fn measured(&mut self, name: &str, times: impl IntoIterator<Item = Duration>) {
        let times = times.into_iter().map(|time| time.as_secs_f64() * 1e3);
        self.figures.insert(name.to_owned(), times.collect());
    }

    async fn large_records(&mut self, count: u32) -> anyhow::Result<()> {
        let replicas = [self.others(), self.victims.clone()].concat();
        let http = self
            .testbed
            .cluster
            .http(*replicas.first().context("there is no broker")?)?;
        let load = &self.run.load().topic;
        let before = why::isr_shrinks(&http, load).await?;
        let took = ask::write_large(self.run.client(), load, replicas, count).await?;
        let left = why::isr_shrinks(&http, load).await? - before;
        let left_large = why::isr_shrinks(&http, &ask::large(load)).await?;
        ensure!(
            left + left_large == 0,
            "the ISR shrank {left} times in the main topic and {left_large} times in the topic with large records"
        );
        self.measured("large record ms", took);
        Ok(())
    }

    async fn starve(&mut self) -> anyhow::Result<()> {
        self.strike().await?;
        for &victim in &self.victims {
            let process = self.testbed.cluster.own()?.pid(victim)?;
            self.starvations.push(Starvation::begin(process));
        }
        Ok(())
    }

    async fn demoted(&mut self) -> anyhow::Result<()> {
        let victim = *self.victims.first().context("there is no victim")?;
        demoted(&self.admin, victim).await?;
        let took = self.blows.last().map(|blow| self.run.elapsed() - blow.at);
        self.measured("demoted after ms", took);
        self.testbed.diagnose(Expected::Demoted(victim)).await
    }

    async fn fenced(&self) -> anyhow::Result<()> {
        let other = *self.others().first().context("the fault hits every broker")?;
        let http = self.testbed.cluster.http(other)?;
        for &victim in &self.victims {
            let fenced = async {
                while !why::is_fenced(&http, victim).await? {
                    sleep(LOOK_INTERVAL).await;
                }
                anyhow::Ok(())
            };
            let outcome = timeout(FENCED_MAX, fenced).await;
            outcome.with_context(|| format!("node {victim} was not fenced within {FENCED_MAX:?}"))??;
        }
        Ok(())
    }

    async fn end(&mut self, signal: Signal) -> anyhow::Result<()> {
        self.strike().await?;
        self.testbed.cluster.signal(&self.victims, signal).await?;
        self.testbed.cluster.ended(&self.victims).await
    }

    /// Records that the victims are about to be hit, and which partitions that affects.
    async fn strike(&mut self) -> anyhow::Result<()> {
        let description = self.describe().await.context("asking for the partition leaders")?;
        let numbers = |only_led: bool| {
            let partitions = description.partitions.iter();
            let led = |leader: i32| self.victims.contains(&leader);
            let struck = partitions.filter(|one| !only_led || one.leader.is_some_and(|leader| led(leader.0)));
            struck.map(|one| one.partition).collect::<Vec<_>>()
        };
        let led = numbers(true);
        let partitions = if led.is_empty() { numbers(false) } else { led };
        let at = self.run.elapsed();
        self.blows.push(Struck { at, partitions });
        Ok(())
    }

    fn mend(&mut self) -> anyhow::Result<()> {
        for &victim in &self.victims {
            let disk = self.testbed.breakable_disk(victim)?;
            ensure!(
                disk.hits() > 0,
                "the disk of node {victim} was never used while it was faulty"
            );
            disk.mend();
        }
        Ok(())
    }

    async fn describe(&self) -> anyhow::Result<TopicDescription> {
        Ok(timeout(LOOK_MAX, self.admin.describe_topic(&self.run.load().topic)).await??)
    }

    async fn ask(&mut self, ask: Ask) -> anyhow::Result<()> {
        let struck = self.blows.last().map_or_else(|| self.run.elapsed(), |blow| blow.at);
        let victim = *self.victims.first().context("there is no victim")?;
        let address = self.testbed.cluster.grpc(victim).ok();
        if ask == Ask::UncleanElection {
            let ends = log_ends(&self.testbed.cluster.data(victim)?, &self.run.load().topic)?;
            self.causes.chosen = Some((self.run.elapsed(), ends));
        }
        self.asker.ask(ask, victim, address).await?;
        if ask == Ask::NewTopic {
            self.metadata_gap = Some(self.run.elapsed() - struck);
        }
        Ok(())
    }

    async fn catch_up(&mut self, percent: u32) -> anyhow::Result<()> {
        let topic = self.run.load().topic.clone();
        let topics = [catch_up::name(&topic), topic];
        let from = self.run.elapsed();
        let started = self.testbed.cluster.start(&self.victims);
        let (admin, victims) = (&self.admin, &self.victims);
        let caught_up = async {
            let mut leaders = Leaders::default();
            loop {
                let mut missing = 0;
                for topic in &topics {
                    // A node that is just starting may not answer yet.
                    if let Ok(Ok(seen)) = timeout(LOOK_MAX, admin.describe_topic(topic)).await {
                        leaders.seen(&seen, victims)?;
                        missing += seen
                            .partitions
                            .iter()
                            .filter(|one| one.isr.len() < one.replicas.len())
                            .count();
                    } else {
                        missing += 1;
                    }
                }
                if missing == 0 {
                    return anyhow::Ok(());
                }
                sleep(LOOK_INTERVAL).await;
            }
        };
        let both = async { tokio::try_join!(started, caught_up) };
        let late = || format!("the victims did not catch up within {CATCH_UP_MAX:?}");
        timeout(CATCH_UP_MAX, both).await.with_context(late)??;
        let usual = self.usual.context("the baseline throughput was not measured")?;
        let during = (from, self.run.elapsed());
        self.catch_up = Some((CatchUp { usual, during }, percent));
        Ok(())
    }

    async fn out_of_sync(&self) -> anyhow::Result<()> {
        let is_out = |topic: &TopicDescription| {
            let mut members = topic.partitions.iter().flat_map(|one| &one.isr);
            !members.any(|member| self.victims.contains(&member.0))
        };
        seen(&self.admin, &self.run.load().topic, "a victim is still in sync", is_out).await
    }

    /// Checks that everything requested during the fault took effect, and returns the measurements.
    pub async fn finish(mut self, loss: Loss) -> anyhow::Result<Done> {
        self.asker.check().await.context("checking the requested changes")?;
        if loss != Loss::Nothing {
            let http = self
                .testbed
                .cluster
                .http(*self.brokers.first().context("there is no broker")?)?;
            self.causes.told = why::possible_losses(&http, &self.run.load().topic).await?;
        }
        Ok(Done {
            blows: self.blows,
            metadata_gap: self.metadata_gap,
            causes: self.causes,
            catch_up: self.catch_up,
            figures: self.figures,
        })
    }
}
