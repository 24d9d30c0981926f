//! Properties in, settings out.

use super::*;
use crate::{Acks, Assignor, Client, Compression, Connecting, Connector, Guarantee, IsolationLevel, OffsetReset};

struct Unreachable;

impl Connector for Unreachable {
    fn connect(&self, _: &str, _: u16) -> Connecting {
        Box::pin(std::future::pending())
    }
}

fn client() -> Client {
    Client::start_over(
        crate::ClientConfig::new("unreachable"),
        std::sync::Arc::new(Unreachable),
    )
    .unwrap()
}

#[tokio::test]
async fn the_names_of_both_clients_give_the_same_settings() {
    let java = "acks=1\nretries=0\ncompression.type=lz4\nlinger.ms=5\nmax.request.size=20000\nbuffer.memory=1048576\n\
        group.id=g\nenable.auto.commit=false\nauto.offset.reset=earliest\nisolation.level=read_committed\nfetch.max.wait.ms=50\n\
        partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor";
    let librdkafka = "request.required.acks=1\nmessage.send.max.retries=0\ncompression.codec=lz4\nqueue.buffering.max.ms=5.0\n\
        message.max.bytes=20000\nqueue.buffering.max.kbytes=1024\ngroup.id=g\nenable.auto.commit=0\nauto.offset.reset=smallest\n\
        isolation.level=read_committed\nfetch.wait.max.ms=50\npartition.assignment.strategy=cooperative-sticky";
    let [java, librdkafka] = [java, librdkafka].map(|text| {
        let properties = Properties::parse(text);
        assert_eq!(properties.unused(), [""; 0]);
        let consumer = client().consumer_builder().properties(&properties).unwrap();
        (
            client().producer_builder().properties(&properties).unwrap().config,
            consumer.config,
            consumer.group,
        )
    });
    assert_eq!(java, librdkafka);
    let (producer, consumer, group) = java;
    assert_eq!(
        (producer.acks, producer.guarantee),
        (Acks::Leader, Guarantee::AtMostOnce)
    );
    assert_eq!((producer.compression, producer.batch_size), (Compression::Lz4, 20_000));
    assert_eq!(
        (consumer.offset_reset, consumer.isolation),
        (OffsetReset::Earliest, IsolationLevel::ReadCommitted)
    );
    assert_eq!(
        (group.auto_commit_interval, group.assignors),
        (None, vec![Assignor::CooperativeSticky])
    );
}

#[tokio::test]
async fn a_mistake_names_its_setting() {
    let refusal = |text| {
        client()
            .producer_builder()
            .properties(&Properties::parse(text))
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        refusal("linger.ms=5s"),
        r#"linger.ms is "5s", but must be a number of milliseconds"#
    );
    assert!(refusal("linger.ms=NaN").starts_with("linger.ms"));
    assert!(refusal("transactional.id=payments").contains("build_transactional"));
    let misspelt = Properties::parse("bootstrap.server=localhost\nsasl.password=secret");
    assert_eq!(misspelt.unused(), ["bootstrap.server"]);
    assert!(!format!("{misspelt:?}").contains("secret"));
    assert_eq!(
        ClientBuilder::from_properties(&misspelt).unwrap_err().to_string(),
        "bootstrap.servers is missing"
    );
}
