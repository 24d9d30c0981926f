//! Tests with collectors that accept spans, reject some, fail for a while, or don't exist.

use std::collections::VecDeque;

use klamm_proto::otlp::ExportTracePartialSuccess;
use klamm_proto::otlp::trace_service_server::{TraceService, TraceServiceServer};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Code;

use super::retry::tests::asking;
use super::*;
use crate::{Config, Context, Counts, Tracer, current, within};

/// First returns the given failures, then accepts spans or rejects some of each call.
#[derive(Default)]
struct Behaviour {
    failures: VecDeque<tonic::Status>,
    rejected: i64,
}

struct Collector {
    seen: UnboundedSender<ResourceSpans>,
    behaviour: Mutex<Behaviour>,
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        for spans in request.into_inner().resource_spans {
            // The test may already have stopped receiving.
            let _ = self.seen.send(spans);
        }
        let mut behaviour = self.behaviour.lock();
        if let Some(failure) = behaviour.failures.pop_front() {
            return Err(failure);
        }
        let partial_success = Some(ExportTracePartialSuccess {
            rejected_spans: behaviour.rejected,
            error_message: "as wished".to_owned(),
        });
        Ok(tonic::Response::new(ExportTraceServiceResponse { partial_success }))
    }
}

/// Starts a collector. Returns its address and the spans that it receives.
async fn collector(behaviour: Behaviour) -> (String, mpsc::UnboundedReceiver<ResourceSpans>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    (endpoint, serve(listener, behaviour))
}

fn serve(listener: TcpListener, behaviour: Behaviour) -> mpsc::UnboundedReceiver<ResourceSpans> {
    let (taken, seen) = mpsc::unbounded_channel();
    let service = TraceServiceServer::new(Collector {
        seen: taken,
        behaviour: Mutex::new(behaviour),
    });
    let serving = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
    seen
}

/// The default limits with shorter pauses.
const HASTY: RetryPolicy = RetryPolicy {
    pause_min: Duration::from_millis(5),
    pause_max: Duration::from_millis(20),
    ..RetryPolicy::DEFAULT
};

fn tracer_with(endpoint: &str, ratio: f64, retry_policy: RetryPolicy) -> (Tracer, JoinHandle<()>) {
    let config = Config {
        endpoint: endpoint.to_owned(),
        ratio,
        node_id: 7,
        version: "1.2.3",
    };
    Tracer::start_with(&config, &Handle::current(), retry_policy).unwrap()
}

fn tracer(endpoint: &str, ratio: f64) -> Tracer {
    tracer_with(endpoint, ratio, HASTY).0
}

/// Waits until this many spans are sent or dropped.
async fn counted(tracer: &Tracer, spans: u64) -> Counts {
    loop {
        let counts = tracer.counts();
        if counts.sent + counts.dropped >= spans {
            return counts;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_trace_arrives_with_parents_times_and_who_sent_it() {
    let (endpoint, mut seen) = collector(Behaviour::default()).await;
    let tracer = tracer(&endpoint, 1.0);
    let before = SystemTime::now();
    let mut root = tracer.sample("Produce", Kind::Server).unwrap();
    root.set("version", 9_i64);
    root.set("client", "a client".to_owned());
    root.fail("NOT_LEADER_OR_FOLLOWER");
    let begin = Instant::now();
    let found = within(root.parent(), async {
        let parent = current().unwrap();
        parent.part("checks", begin, Instant::now());
        // Encodes and decodes the context, as between two processes.
        Context::from_header(&parent.context().to_header()).unwrap()
    });
    let elsewhere = found.await;
    drop(tracer.continued(elsewhere, "decide", Kind::Server));
    assert!(current().is_none());
    drop(root);
    let got = seen.recv().await.unwrap();
    let resource = &got.resource.as_ref().unwrap().attributes;
    let text = |key: &str| {
        resource
            .iter()
            .find(|pair| pair.key == key)
            .unwrap()
            .value
            .clone()
            .unwrap()
    };
    let string = |text: &str| Some(any_value::Value::StringValue(text.to_owned()));
    assert_eq!(text("service.name").value, string("klamm"));
    assert_eq!(text("service.instance.id").value, string("7"));
    assert_eq!(text("service.version").value, string("1.2.3"));
    let [checks, decide, root] = &got.scope_spans[0].spans[..] else {
        panic!("{got:?}");
    };
    assert_eq!(
        (checks.name.as_str(), decide.name.as_str(), root.name.as_str()),
        ("checks", "decide", "Produce")
    );
    for child in [checks, decide] {
        assert_eq!(
            (&child.trace_id, &child.parent_span_id),
            (&root.trace_id, &root.span_id)
        );
        assert!(child.start_time_unix_nano >= root.start_time_unix_nano);
        assert!(child.end_time_unix_nano <= root.end_time_unix_nano);
    }
    let nanos = |time: SystemTime| u64::try_from(time.duration_since(UNIX_EPOCH).unwrap().as_nanos()).unwrap();
    assert!(root.start_time_unix_nano >= nanos(before) && root.end_time_unix_nano <= nanos(SystemTime::now()));
    assert_eq!(
        (root.trace_id.len(), root.span_id.len(), root.parent_span_id.len()),
        (16, 8, 0)
    );
    assert_eq!(root.status.as_ref().unwrap().message, "NOT_LEADER_OR_FOLLOWER");
    assert_eq!(root.attributes.len(), 2);
    assert_eq!(counted(&tracer, 3).await, Counts { sent: 3, dropped: 0 });
}

#[tokio::test]
async fn the_ratio_decides() {
    let (endpoint, _seen) = collector(Behaviour::default()).await;
    let never = tracer(&endpoint, 0.0);
    assert!((0..1000).all(|_| never.sample("Fetch", Kind::Server).is_none()));
    assert!(never.rare("fence").is_none());
    let always = tracer(&endpoint, 1.0);
    assert!((0..1000).all(|_| always.sample("Fetch", Kind::Server).is_some()));
    let seldom = tracer(&endpoint, 0.01);
    assert!(seldom.rare("fence").is_some());
    let sampled = (0..10_000)
        .filter(|_| seldom.sample("Fetch", Kind::Server).is_some())
        .count();
    assert!((20..400).contains(&sampled), "{sampled} of 10,000");
    let off = Tracer::off();
    let context = Context::new_trace();
    assert!(off.sample("Fetch", Kind::Server).is_none() && off.rare("fence").is_none());
    assert!(off.continued(context, "decide", Kind::Server).is_none() && !off.is_on());
}

#[tokio::test]
async fn without_a_collector_spans_are_dropped_and_nobody_waits() {
    // A port on which nothing listens.
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let tracer = tracer(&format!("http://{port}"), 1.0);
    // More spans than fit into the queue. Each must end without waiting.
    for _ in 0..20_000 {
        drop(tracer.sample("Produce", Kind::Server));
    }
    assert!(tracer.counts().dropped >= 20_000 - 8192, "{:?}", tracer.counts());
    let full = tracer.counts().dropped;
    assert_eq!(counted(&tracer, full + 1).await.sent, 0);
}

#[tokio::test]
async fn what_a_collector_rejects_counts_as_dropped() {
    let behaviour = Behaviour {
        rejected: 2,
        ..Behaviour::default()
    };
    let (endpoint, mut seen) = collector(behaviour).await;
    let tracer = tracer(&endpoint, 1.0);
    for _ in 0..5 {
        drop(tracer.sample("Produce", Kind::Server));
    }
    assert_eq!(seen.recv().await.unwrap().scope_spans[0].spans.len(), 5);
    assert_eq!(counted(&tracer, 5).await, Counts { sent: 3, dropped: 2 });
}

#[tokio::test]
async fn what_has_ended_is_sent_when_the_last_tracer_goes() {
    let (endpoint, mut seen) = collector(Behaviour::default()).await;
    let tracer = tracer(&endpoint, 1.0);
    drop(tracer.rare("fence"));
    drop(tracer);
    assert_eq!(seen.recv().await.unwrap().scope_spans[0].spans[0].name, "fence");
}

#[tokio::test]
async fn a_batch_that_a_collector_cannot_take_just_now_is_sent_again() {
    let behaviour = Behaviour {
        failures: [
            tonic::Status::unavailable("starting"),
            asking(Code::ResourceExhausted, (0, 1)),
            tonic::Status::deadline_exceeded("busy"),
        ]
        .into(),
        ..Behaviour::default()
    };
    let (endpoint, mut seen) = collector(behaviour).await;
    let tracer = tracer(&endpoint, 1.0);
    drop(tracer.rare("fence"));
    let first = seen.recv().await.unwrap();
    for _ in 0..3 {
        assert_eq!(seen.recv().await.unwrap(), first);
    }
    assert_eq!(counted(&tracer, 1).await, Counts { sent: 1, dropped: 0 });
}

#[tokio::test]
async fn what_would_fail_again_is_not_and_what_fails_too_often_neither() {
    let failing = |code, count| (0..count).map(|_| tonic::Status::new(code, "no")).collect();
    let too_often = HASTY.calls_max as usize;
    for (failures, calls) in [
        (failing(Code::InvalidArgument, 1), 1),
        (failing(Code::ResourceExhausted, 1), 1),
        (failing(Code::Unavailable, too_often), too_often),
    ] {
        let behaviour = Behaviour {
            failures,
            ..Behaviour::default()
        };
        let (endpoint, mut seen) = collector(behaviour).await;
        let tracer = tracer(&endpoint, 1.0);
        drop(tracer.rare("dropped"));
        assert_eq!(counted(&tracer, 1).await, Counts { sent: 0, dropped: 1 });
        drop(tracer.rare("sent"));
        assert_eq!(counted(&tracer, 2).await, Counts { sent: 1, dropped: 1 });
        let mut names = Vec::new();
        while let Ok(spans) = seen.try_recv() {
            names.push(spans.scope_spans[0].spans[0].name.clone());
        }
        assert_eq!((names.len(), names[calls].as_str()), (calls + 1, "sent"));
    }
}

#[tokio::test]
async fn a_connection_that_ends_without_an_answer_is_made_again() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let tracer = tracer(&endpoint, 1.0);
    drop(tracer.rare("fence"));
    drop(listener.accept().await.unwrap());
    let mut seen = serve(listener, Behaviour::default());
    assert_eq!(seen.recv().await.unwrap().scope_spans[0].spans[0].name, "fence");
    assert_eq!(counted(&tracer, 1).await, Counts { sent: 1, dropped: 0 });
}

/// Otherwise the exporter would wait for a day.
#[tokio::test]
async fn nobody_waits_for_a_collector_when_the_last_tracer_is_gone() {
    let behaviour = Behaviour {
        failures: [tonic::Status::unavailable("away")].into(),
        ..Behaviour::default()
    };
    let (endpoint, mut seen) = collector(behaviour).await;
    let retry_policy = RetryPolicy {
        pause_min: Duration::from_secs(86_400),
        age_max: Duration::MAX,
        ..RetryPolicy::DEFAULT
    };
    let (tracer, sending) = tracer_with(&endpoint, 1.0, retry_policy);
    drop(tracer.rare("fence"));
    seen.recv().await.unwrap();
    drop(tracer);
    sending.await.unwrap();
}

#[tokio::test]
async fn long_texts_are_cut() {
    let (endpoint, mut seen) = collector(Behaviour::default()).await;
    let tracer = tracer(&endpoint, 1.0);
    let mut span = tracer.rare("Produce").unwrap();
    span.set("kafka.client_id", "ü".repeat(20_000));
    span.fail("x".repeat(20_000));
    drop(span);
    let got = seen.recv().await.unwrap();
    let span = &got.scope_spans[0].spans[0];
    let id = span.attributes[0].value.as_ref().unwrap().value.clone();
    assert_eq!(id, Some(any_value::Value::StringValue("ü".repeat(512))));
    assert_eq!(span.status.as_ref().unwrap().message, "x".repeat(1024));
}
