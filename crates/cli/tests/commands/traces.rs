//! Traces of three nodes, sent to a collector in the test: a produce, the creation of a topic, and a run without a
//! collector.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use klamm_proto::otlp::trace_service_server::{TraceService, TraceServiceServer};
use klamm_proto::otlp::{
    ExportTraceServiceRequest, ExportTraceServiceResponse, KeyValue, Span, any_value::Value as AnyValue,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::support::{Dev, klamm_with};

/// How long a span may take to arrive.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A span, and the node that sent it.
#[derive(Clone, Debug)]
struct Seen {
    node: i64,
    span: Span,
}

struct Collector(mpsc::UnboundedSender<Seen>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for of_node in request.into_inner().resource_spans {
            let resource = of_node.resource.unwrap_or_default();
            let node = number(&resource.attributes, "klamm.node_id").unwrap_or(-1);
            for span in of_node.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                // The test may have ended already.
                let _ = self.0.send(Seen { node, span });
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn value<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a AnyValue> {
    let pair = attributes.iter().find(|pair| pair.key == key)?;
    pair.value.as_ref()?.value.as_ref()
}

fn number(attributes: &[KeyValue], key: &str) -> Option<i64> {
    match value(attributes, key)? {
        AnyValue::IntValue(number) => Some(*number),
        _ => None,
    }
}

fn text<'a>(span: &'a Span, key: &str) -> Option<&'a str> {
    match value(&span.attributes, key)? {
        AnyValue::StringValue(text) => Some(text),
        _ => None,
    }
}

/// All spans that have arrived, by trace.
struct Traces {
    coming: mpsc::UnboundedReceiver<Seen>,
    seen: BTreeMap<Vec<u8>, Vec<Seen>>,
}

impl Traces {
    /// A collector, and its setting for nodes.
    async fn collect() -> (Traces, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let setting = format!("otlp_endpoint=http://{}", listener.local_addr().unwrap());
        let (sender, coming) = mpsc::unbounded_channel();
        let service = TraceServiceServer::new(Collector(sender));
        let serving = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
        let seen = BTreeMap::new();
        (Traces { coming, seen }, setting)
    }

    /// Waits for a trace that meets the condition.
    async fn until(&mut self, good: impl Fn(&[Seen]) -> bool) -> Vec<Seen> {
        let found = tokio::time::timeout(TIMEOUT, async {
            loop {
                if let Some(trace) = self.seen.values().find(|trace| good(trace)) {
                    return trace.clone();
                }
                let one = self.coming.recv().await.unwrap();
                self.seen.entry(one.span.trace_id.to_vec()).or_default().push(one);
            }
        });
        match found.await {
            Ok(trace) => trace,
            Err(_) => panic!("no such trace; there are {:#?}", self.names()),
        }
    }

    fn names(&self) -> BTreeSet<Vec<&str>> {
        let mut all = BTreeSet::new();
        for trace in self.seen.values() {
            all.insert(trace.iter().map(|one| one.span.name.as_str()).collect());
        }
        all
    }
}

fn named<'t>(trace: &'t [Seen], name: &str) -> Option<&'t Seen> {
    trace.iter().find(|one| one.span.name == name)
}

/// Checks that a child lies within its parent, and that each step starts where the previous one ended.
fn check(trace: &[Seen], parent: &str, children: &[&str]) {
    let parent = &named(trace, parent).unwrap().span;
    let mut since = parent.start_time_unix_nano;
    for name in children {
        let child = &named(trace, name)
            .unwrap_or_else(|| panic!("no {name}: {trace:#?}"))
            .span;
        assert_eq!(child.parent_span_id, parent.span_id, "{name}: {trace:#?}");
        assert!(since <= child.start_time_unix_nano, "{name}: {trace:#?}");
        assert!(
            child.start_time_unix_nano <= child.end_time_unix_nano,
            "{name}: {trace:#?}"
        );
        assert!(
            child.end_time_unix_nano <= parent.end_time_unix_nano,
            "{name}: {trace:#?}"
        );
        since = child.end_time_unix_nano;
    }
}

/// The sum of a counter over all nodes; `None` if no node has it.
fn counter(folder: &Path, name: &str) -> Option<u64> {
    let cluster = std::fs::read(folder.join("cluster.json")).unwrap();
    let cluster: serde_json::Value = serde_json::from_slice(&cluster).unwrap();
    let of_node = |node: &serde_json::Value| {
        // A node that was killed is left out.
        let mut stream = TcpStream::connect(node["http"].as_str().unwrap()).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let line = answer
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ').map(str::to_owned));
        line.map(|count| count.parse::<u64>().unwrap())
    };
    let counts = cluster["nodes"].as_array().unwrap().iter().filter_map(of_node);
    counts.reduce(|one, other| one + other)
}

/// Produces until a leader logs a slow batch that has waited for a follower.
fn check_slow_log(dev: &Dev, folder: &Path) {
    let slow_line = |node: u64| {
        let log = std::fs::read_to_string(folder.join(format!("node-{node}/log"))).unwrap();
        let line = log
            .lines()
            .find(|line| line.contains("slow produce request") && line.contains("last_follower"))?;
        Some((node, line.to_owned()))
    };
    let begin = std::time::Instant::now();
    let (leader, line) = loop {
        if let Some(found) = (1..=3).find_map(slow_line) {
            break found;
        }
        assert!(begin.elapsed() < TIMEOUT, "no slow request was logged");
        klamm_with(
            &"x".repeat(500_000),
            &["--bootstrap", &dev.bootstrap, "produce", "orders"],
        )
        .good();
    };
    let fields: BTreeMap<_, _> = line.split(' ').filter_map(|word| word.split_once('=')).collect();
    let field = |name: &str| fields[name].parse::<u64>().unwrap();
    let steps: u64 = ["checks_ms", "queue_ms", "write_ms", "sync_ms", "followers_ms"]
        .map(field)
        .iter()
        .sum();
    // Each step is rounded down.
    assert!((steps..steps + 5).contains(&field("total_ms")), "{line}");
    assert_ne!(field("last_follower"), leader);
    assert!(counter(folder, "klamm_broker_slow_produces_total") > Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_produce_and_a_creation_are_told_step_by_step() {
    let (mut traces, setting) = Traces::collect().await;
    let folder = tempfile::tempdir().unwrap();
    let settings = [setting, "slow_request_ms=1".to_owned(), "log_level=info".to_owned()];
    let dev = Dev::start_with(folder.path(), &settings);
    dev.klamm(&["topic", "create", "orders", "--partitions", "1"]).good();
    klamm_with("one\n", &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();

    let whole = |trace: &[Seen]| named(trace, "Produce").is_some() && named(trace, "replicas").is_some();
    let trace = traces.until(whole).await;
    check(&trace, "Produce", &["partition"]);
    check(&trace, "partition", &["checks", "queue", "append", "flush", "replicas"]);
    let produce = named(&trace, "Produce").unwrap();
    assert!(produce.span.parent_span_id.is_empty());
    assert_eq!(text(&produce.span, "kafka.client_id"), Some("klamm-cli"));
    assert!(number(&produce.span.attributes, "kafka.api_version").is_some());
    assert_eq!(produce.span.status, None);
    check_slow_log(&dev, folder.path());

    // Spans of two nodes: the broker that got the request, and the controller.
    let decided = |trace: &[Seen]| {
        named(trace, "CreateTopics").is_some() && named(trace, "propose").is_some() && named(trace, "decide").is_some()
    };
    let trace = traces.until(decided).await;
    check(&trace, "CreateTopics", &["ask the controller"]);
    check(&trace, "ask the controller", &["decide"]);
    check(&trace, "decide", &["propose"]);

    // Decisions of the controller itself: fencing a broker, and the elections that follow.
    let victim = 2;
    let number_of = |node: &i32| node.to_string();
    let dev_kill = [
        "dev",
        "kill",
        &number_of(&victim),
        "--in",
        folder.path().to_str().unwrap(),
    ];
    crate::support::klamm(&dev_kill).good();
    let fenced = |trace: &[Seen]| {
        let fences = |one: &Seen| number(&one.span.attributes, "klamm.brokers_fenced") == Some(1);
        trace.iter().any(fences)
    };
    let trace = traces.until(fenced).await;
    assert!(
        text(&trace[0].span, "klamm.causes").is_some_and(|causes| causes.starts_with("CAUSE_")),
        "{trace:#?}"
    );
    assert_ne!(trace[0].node, i64::from(victim));

    // An error appears with its name.
    assert_eq!(dev.klamm(&["group", "delete", "absent"]).code, 4);
    let refused = |trace: &[Seen]| {
        let status = named(trace, "DeleteGroups").and_then(|one| one.span.status.clone());
        status.is_some_and(|status| status.message == "GROUP_ID_NOT_FOUND" && status.code == 2)
    };
    let trace = traces.until(refused).await;
    check(&trace, "DeleteGroups", &["coordinate"]);
    assert_eq!(counter(folder.path(), "klamm_trace_spans_dropped_total"), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_collector_the_node_works_and_with_a_ratio_of_zero_nothing_is_sent() {
    // The port was free a moment ago, so no collector listens there.
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start_with(folder.path(), &[format!("otlp_endpoint=http://{port}")]);
    dev.klamm(&["topic", "create", "orders"]).good();
    klamm_with("one\n", &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();
    let begin = std::time::Instant::now();
    while counter(folder.path(), "klamm_trace_spans_dropped_total") == Some(0) {
        assert!(begin.elapsed() < TIMEOUT, "nothing was dropped");
    }
    assert_eq!(counter(folder.path(), "klamm_trace_spans_sent_total"), Some(0));
    drop(dev);

    let (mut traces, setting) = Traces::collect().await;
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start_with(folder.path(), &[setting, "otlp_sampling_ratio=0".to_owned()]);
    dev.klamm(&["topic", "create", "orders"]).good();
    klamm_with("one\n", &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();
    assert_eq!(counter(folder.path(), "klamm_trace_spans_sent_total"), Some(0));
    assert_eq!(counter(folder.path(), "klamm_trace_spans_dropped_total"), Some(0));
    assert!(traces.coming.try_recv().is_err());
    drop(dev);

    // With tracing switched off, there are no counters either.
    let folder = tempfile::tempdir().unwrap();
    let _dev = Dev::start(folder.path());
    assert_eq!(counter(folder.path(), "klamm_trace_spans_dropped_total"), None);
}
