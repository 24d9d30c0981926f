//! What a fault asks of the cluster besides the load: requests to the controller, with checks that they took effect,
//! and records in topics of their own.

use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::admin::{
    Admin, AdminError, AlterConfig, ConfigResource, NewTopic, OffsetSpec, TopicDescription, Voter,
};
use klamm_client::{
    Client, ClientConfig, ConsumerConfig, OffsetReset, ProducerConfig, ProducerRecord, Start, TopicPartition,
};
use klamm_types::{DirectoryId, ErrorCode, NodeId, PartitionId};
use klamm_verify::Load;
use tokio::time::{Instant, sleep, timeout};

use crate::fault::{Ask, Step};

const PARTITIONS: i32 = 3;
/// Records written to each partition, both before the topic is created again and after.
const RECORDS: usize = 50;
const RETENTION_MS: &str = "3600000";
/// How long reading a topic, or reaching a controller, may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A paused node never answers; after this time another one is asked.
const ANSWER_MAX: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

/// The extra topics of one run, and the requests made so far.
pub struct Asker {
    client: Client,
    /// The prefix of all its topics, which is the name of the load's topic.
    name: String,
    asked: Vec<Ask>,
}

impl Asker {
    /// Creates the topics that later steps delete or change, beside that of the load.
    pub async fn prepare(load: &Load, steps: &[Step]) -> anyhow::Result<Asker> {
        let config = ClientConfig {
            client_id: "klamm-faults".to_owned(),
            connect_timeout: Duration::from_secs(1),
            request_timeout: ANSWER_MAX,
            api_timeout: TIMEOUT,
            ..ClientConfig::new(&load.bootstrap)
        };
        let asker = Asker {
            client: Client::connect_with(config, load.security.clone()).await?,
            name: load.topic.clone(),
            asked: Vec::new(),
        };
        for ask in [Ask::RecreatedTopic, Ask::ChangedTopic] {
            if steps.contains(&Step::Ask(ask)) {
                asker.create(&asker.topic(ask)).await?;
            }
        }
        if steps.contains(&Step::Ask(Ask::RecreatedTopic)) {
            asker.fill(&asker.topic(Ask::RecreatedTopic), "old").await?;
        }
        Ok(asker)
    }

    fn topic(&self, ask: Ask) -> String {
        let kind = match ask {
            Ask::NewTopic => "new",
            Ask::RecreatedTopic => "again",
            _ => "changed",
        };
        format!("{}-{kind}", self.name)
    }

    /// Makes a request; `victim` is the node that the fault hits.
    pub async fn ask(&mut self, ask: Ask, victim: i32, address: Option<String>) -> anyhow::Result<()> {
        let (admin, topic) = (self.client.admin(), self.topic(ask));
        self.asked.push(ask);
        match ask {
            Ask::NewTopic => self.create(&topic).await,
            Ask::RecreatedTopic => {
                self.delete(&topic).await?;
                self.create(&topic).await?;
                self.fill(&topic, "new").await
            }
            Ask::ChangedTopic => self.change(topic).await,
            Ask::UncleanElection => self.elect_unclean(NodeId(victim)).await,
            Ask::RemovedVoter => {
                let quorum = admin.describe_quorum().await?;
                let voter = quorum.voters.iter().find(|voter| voter.node.0 == victim);
                let voter = voter.with_context(|| format!("node {victim} is not a voter"))?;
                admin
                    .remove_voter(voter.node, voter.directory)
                    .await
                    .context("removing a voter")
            }
            Ask::AddedVoter => {
                self.add_voter(victim, &address.context("the voter's address is unknown")?)
                    .await
            }
        }
    }

    /// Retries if the node that was asked is paused or dead. If it carried the request out anyway, that counts.
    async fn change(&self, topic: String) -> anyhow::Result<()> {
        let (admin, until) = (self.client.admin(), Instant::now() + TIMEOUT);
        while let Err(error) = admin.create_partitions(&topic, PARTITIONS * 2).await {
            let now = admin.describe_topic(&topic).await;
            if now.is_ok_and(|now| now.partitions.len() == PARTITIONS as usize * 2) {
                break;
            }
            if Instant::now() > until {
                return Err(anyhow::Error::new(error).context("adding partitions"));
            }
        }
        let retention = [AlterConfig::Set {
            name: "retention.ms".to_owned(),
            value: RETENTION_MS.to_owned(),
        }];
        let resource = ConfigResource::Topic(topic);
        while let Err(error) = admin.alter_configs(&resource, &retention).await {
            if Instant::now() > until {
                return Err(anyhow::Error::new(error).context("changing a topic's settings"));
            }
        }
        Ok(())
    }

    /// Allows an unclean election for the load's topic, waits for it, and forbids it again, as the operations page
    /// says.
    async fn elect_unclean(&self, victim: NodeId) -> anyhow::Result<()> {
        let admin = self.client.admin();
        let resource = ConfigResource::Topic(self.name.clone());
        let name = || "unclean.leader.election.enable".to_owned();
        // The victim may be back before the controller has noticed that the other brokers died.
        let bereft = self.until(|topic| topic.partitions.iter().all(|one| one.leader.is_none()));
        bereft
            .await
            .context("some partitions still have a leader, so there is nothing to elect")?;
        let value = "true".to_owned();
        admin
            .alter_configs(&resource, &[AlterConfig::Set { name: name(), value }])
            .await
            .context("allowing an unclean election")?;
        let elected = self.until(|topic| topic.partitions.iter().all(|one| one.leader == Some(victim)));
        elected.await.context("the victim was not elected")?;
        admin
            .alter_configs(&resource, &[AlterConfig::Delete { name: name() }])
            .await
            .context("forbidding unclean elections again")?;
        Ok(())
    }

    /// Waits until the description of the load's topic passes `holds`.
    async fn until(&self, holds: impl Fn(&TopicDescription) -> bool) -> anyhow::Result<()> {
        let looking = async {
            while !holds(&self.client.admin().describe_topic(&self.name).await?) {
                sleep(PAUSE).await;
            }
            anyhow::Ok(())
        };
        timeout(TIMEOUT, looking).await?
    }

    async fn delete(&self, topic: &str) -> anyhow::Result<()> {
        let (admin, mut deletion) = (self.client.admin(), Attempts::until(ErrorCode::UnknownTopicOrPartition));
        while !deletion
            .are_over(admin.delete_and_purge_topic(topic).await)
            .context("deleting a topic")?
        {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn add_voter(&self, node: i32, address: &str) -> anyhow::Result<()> {
        let (host, port) = address.rsplit_once(':').context("the address must be HOST:PORT")?;
        let voter = Voter {
            node: NodeId(node),
            directory: DirectoryId::default(),
            host: host.to_owned(),
            port: port.parse()?,
        };
        self.client.admin().add_voter(&voter).await.context("adding a voter")
    }

    /// Checks that the requests took effect exactly once, then deletes the topics.
    pub async fn check(self) -> anyhow::Result<()> {
        for ask in [Ask::NewTopic, Ask::RecreatedTopic, Ask::ChangedTopic] {
            if !self.asked.contains(&ask) {
                continue;
            }
            let topic = self.topic(ask);
            match ask {
                Ask::RecreatedTopic => self.only_new_records(&topic).await?,
                Ask::ChangedTopic => self.changed_once(&topic).await?,
                _ => {}
            }
            self.delete(&topic).await?;
        }
        let voters = self.asked.iter().filter(|ask| matches!(ask, Ask::AddedVoter)).count();
        if voters > 0 {
            let quorum = self.client.admin().describe_quorum().await?;
            ensure!(
                quorum.voters.len() == 3,
                "the quorum has {} voters",
                quorum.voters.len()
            );
        }
        Ok(())
    }

    async fn create(&self, topic: &str) -> anyhow::Result<()> {
        let new = NewTopic::new(topic).partitions(PARTITIONS).replication_factor(3);
        let admin = self.client.admin();
        let mut creation = Attempts::until(ErrorCode::TopicAlreadyExists);
        while !creation
            .are_over(admin.create_topic(new.clone()).await.map(drop))
            .with_context(|| format!("creating {topic}"))?
        {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn fill(&self, topic: &str, word: &str) -> anyhow::Result<()> {
        let producer = self.client.producer(ProducerConfig::default())?;
        let mut deliveries = Vec::new();
        for number in 0..RECORDS * PARTITIONS as usize {
            let partition = i32::try_from(number)? % PARTITIONS;
            let record = ProducerRecord::to(topic)
                .partition(partition)
                .value(format!("{word} {number}"));
            deliveries.push(producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await.with_context(|| format!("producing to {topic}"))?;
        }
        producer.close().await;
        Ok(())
    }

    async fn only_new_records(&self, topic: &str) -> anyhow::Result<()> {
        for partition in 0..PARTITIONS {
            let values = timeout(TIMEOUT, self.read(topic, partition)).await;
            let values = values.with_context(|| format!("reading {topic}/{partition} to its end"))??;
            let new = values.iter().filter(|value| value.starts_with("new ")).count();
            ensure!(
                new == RECORDS && values.len() == RECORDS,
                "{topic}/{partition} holds {new} of {RECORDS} new records, and {} other records",
                values.len() - new
            );
        }
        Ok(())
    }

    async fn read(&self, topic: &str, partition: i32) -> anyhow::Result<Vec<String>> {
        let end = self
            .client
            .admin()
            .list_offset(topic, PartitionId(partition), OffsetSpec::Latest)
            .await?;
        let end = end.map_or(0, |end| end.offset.0);
        let mut consumer = self.client.consumer(ConsumerConfig {
            offset_reset: OffsetReset::Earliest,
            ..ConsumerConfig::default()
        });
        consumer.assign([(TopicPartition::new(topic, partition), Start::Earliest)]);
        let (mut values, mut next) = (Vec::new(), 0);
        while next < end {
            for record in consumer.poll(PAUSE).await? {
                next = record.offset.0 + 1;
                let value = record.value.as_deref().unwrap_or_default();
                values.push(String::from_utf8_lossy(value).into_owned());
            }
        }
        Ok(values)
    }

    async fn changed_once(&self, topic: &str) -> anyhow::Result<()> {
        let look = async {
            loop {
                let partitions = self.client.admin().describe_topic(topic).await?.partitions.len();
                let configs = self
                    .client
                    .admin()
                    .describe_configs(&ConfigResource::Topic(topic.to_owned()))
                    .await?;
                let retention = configs.into_iter().find(|entry| entry.name == "retention.ms");
                let retention = retention.and_then(|entry| entry.value);
                let wanted = (PARTITIONS as usize * 2, Some(RETENTION_MS.to_owned()));
                if (partitions, retention) == wanted {
                    return anyhow::Ok(());
                }
                sleep(PAUSE).await;
            }
        };
        timeout(TIMEOUT, look)
            .await
            .with_context(|| format!("{topic} was not changed as asked"))?
    }
}

/// Retries a request whose node died before it answered. If it took effect anyway, the request counts as done.
struct Attempts {
    /// The error that a retry gets if the first attempt took effect.
    done: ErrorCode,
    may_be_done: bool,
    until: Instant,
}

impl Attempts {
    fn until(done: ErrorCode) -> Attempts {
        Attempts {
            done,
            may_be_done: false,
            until: Instant::now() + TIMEOUT,
        }
    }

    fn are_over(&mut self, answer: Result<(), AdminError>) -> Result<bool, AdminError> {
        match answer {
            Ok(()) => Ok(true),
            Err(refused) if self.may_be_done && refused.code() == Some(self.done) => Ok(true),
            Err(lost) if lost.may_have_had_effect() && Instant::now() < self.until => {
                self.may_be_done = true;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

const LARGE_BYTES: usize = 4 << 20;
/// The record and its overhead.
const LARGE_REQUEST_BYTES: usize = LARGE_BYTES + (64 << 10);
/// On the slow link a record takes eight seconds.
const LARGE_MAX: Duration = Duration::from_secs(25);

/// Writes a record to a topic whose only replica is on `broker`, and returns how long that took. Creates the topic if
/// needed.
pub async fn take_record(client: &Client, load: &str, broker: i32, max: Duration) -> anyhow::Result<Duration> {
    let name = format!("{load}-only-{broker}");
    let begin = Instant::now();
    let taking = async {
        let producer = client.producer(ProducerConfig::default())?;
        if client.admin().describe_topic(&name).await.is_err() {
            create_beside(&client.admin(), NewTopic::new(&name).assignments(vec![vec![broker]])).await?;
        }
        producer
            .send(ProducerRecord::to(name.as_str()).value("record"))
            .await?
            .await?;
        anyhow::Ok(())
    };
    let late = || format!("the only replica of {name} accepted no record within {max:?}");
    timeout(max, taking).await.with_context(late)??;
    Ok(begin.elapsed())
}

pub async fn create_beside(admin: &Admin, topic: NewTopic) -> anyhow::Result<()> {
    match admin.create_topic(topic).await {
        Err(AdminError::Refused {
            code: ErrorCode::TopicAlreadyExists,
            ..
        }) => Ok(()),
        other => other.map(drop).context("creating an additional topic"),
    }
}

/// The name of the topic with large records.
pub fn large(load: &str) -> String {
    format!("{load}-large")
}

/// Writes `count` large records one after the other to a topic led by the first of `brokers`. Each is acknowledged once
/// all of them have it. Returns how long each one took.
pub async fn write_large(client: &Client, load: &str, brokers: Vec<i32>, count: u32) -> anyhow::Result<Vec<Duration>> {
    let replicas = brokers.len().to_string();
    let topic = NewTopic::new(large(load))
        .assignments(vec![brokers])
        .config("max.message.bytes", LARGE_REQUEST_BYTES.to_string())
        .config("min.insync.replicas", replicas);
    create_beside(&client.admin(), topic).await?;
    let producer = client.producer(ProducerConfig {
        request_size_max: LARGE_REQUEST_BYTES,
        ..ProducerConfig::default()
    })?;
    let mut took = Vec::new();
    for number in 0..count {
        let begin = Instant::now();
        let record = ProducerRecord::to(large(load)).value(vec![b'.'; LARGE_BYTES]);
        let written = timeout(LARGE_MAX, async { anyhow::Ok(producer.send(record).await?.await?) });
        let late = || format!("large record {number} was not acknowledged within {LARGE_MAX:?}");
        let offset = written.await.with_context(late)??.offset;
        ensure!(
            offset.0 == i64::from(number),
            "large record {number} has offset {offset}"
        );
        took.push(begin.elapsed());
    }
    producer.close().await;
    Ok(took)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: ErrorCode) -> Result<(), AdminError> {
        Err(AdminError::Refused {
            what: "deleting a topic".to_owned(),
            code,
            message: String::new(),
        })
    }

    #[test]
    fn what_an_unanswered_request_did_counts_and_nothing_else_does() {
        let mut attempts = Attempts::until(ErrorCode::UnknownTopicOrPartition);
        let unknown = || refused(ErrorCode::UnknownTopicOrPartition);
        assert!(attempts.are_over(unknown()).is_err(), "nothing was asked before");
        assert!(!attempts.are_over(refused(ErrorCode::RequestTimedOut)).unwrap());
        assert!(
            attempts
                .are_over(refused(ErrorCode::ClusterAuthorizationFailed))
                .is_err()
        );
        assert!(attempts.are_over(unknown()).unwrap());
        assert!(attempts.are_over(Ok(())).unwrap());
    }
}
