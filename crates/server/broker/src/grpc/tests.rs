//! Who is served on a gRPC port with TLS, over real connections.

use std::path::PathBuf;
use std::time::Instant;

use futures_util::future::BoxFuture;
use klamm_proto::peer::v1::peer_client::PeerClient;
use klamm_proto::peer::v1::peer_server::{Peer, PeerServer};
use klamm_proto::peer::v1::{
    BackupReply, BackupRequest, DescribeShareActivityReply, DescribeShareActivityRequest, StoreShareStateReply,
    StoreShareStateRequest, WriteDeadLettersReply, WriteDeadLettersRequest,
};
use klamm_proto::peer::v1::{VerifyTransactionReply, VerifyTransactionRequest, WriteMarkersReply, WriteMarkersRequest};
use klamm_proto::quorum::v1::IdentifyRequest;
use klamm_proto::quorum::v1::identity_client::IdentityClient;
use klamm_security::Principal;
use klamm_security::node::{config, node_uri};
use klamm_transport::tls::caller;
use klamm_transport::{IdentityService, NodeIdentity};
use klamm_types::{Incarnation, NodeId};
use rcgen::{CertificateParams, KeyPair, SanType, date_time_ymd};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::accept::{HANDSHAKES_MAX, STRANGERS_MAX};
use super::kafka::{ByteStream, KafkaServer, Requester, dial_kafka};
use super::strangers::{REFUSAL, per_address};
use super::*;

const SERVER: NodeId = NodeId(1);
/// A wait that takes longer is a failure.
const LIMIT: Duration = Duration::from_secs(20);

/// Answers with the node that the caller's certificate names, or -1.
struct Names;

#[tonic::async_trait]
impl Peer for Names {
    async fn write_markers(
        &self,
        request: Request<WriteMarkersRequest>,
    ) -> Result<Response<WriteMarkersReply>, Status> {
        let error_codes = vec![caller(&request).map_or(-1, |node| node.0)];
        Ok(Response::new(WriteMarkersReply { error_codes }))
    }

    async fn backup(&self, _: Request<BackupRequest>) -> Result<Response<BackupReply>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn write_dead_letters(
        &self,
        _: Request<WriteDeadLettersRequest>,
    ) -> Result<Response<WriteDeadLettersReply>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn store_share_state(
        &self,
        _: Request<StoreShareStateRequest>,
    ) -> Result<Response<StoreShareStateReply>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn describe_share_activity(
        &self,
        _: Request<DescribeShareActivityRequest>,
    ) -> Result<Response<DescribeShareActivityReply>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn verify_transaction(
        &self,
        _: Request<VerifyTransactionRequest>,
    ) -> Result<Response<VerifyTransactionReply>, Status> {
        Err(Status::unimplemented("not asked here"))
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// As which node.
    Served(i32),
    /// With a text that says why.
    Refused,
    /// There was no connection, or it ended.
    Closed,
}

async fn ask(channel: Channel) -> Outcome {
    match PeerClient::new(channel)
        .write_markers(WriteMarkersRequest::default())
        .await
    {
        Ok(reply) => Outcome::Served(reply.into_inner().error_codes[0]),
        Err(status) if status.code() == Code::Unauthenticated && status.message() == REFUSAL => Outcome::Refused,
        Err(_) => Outcome::Closed,
    }
}

/// On a busy machine a connection may not be set up in time; then it is made again.
async fn ask_until(channel: Channel, expected: &Outcome) -> Outcome {
    let begun = Instant::now();
    loop {
        let outcome = ask(channel.clone()).await;
        if outcome != Outcome::Closed || *expected == Outcome::Closed || begun.elapsed() > LIMIT {
            return outcome;
        }
    }
}

/// Certificates that are trusted by being listed, one after another, in one truststore.
struct Files(TempDir);

impl Files {
    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn truststore(&self) -> PathBuf {
        self.at("truststore.pem")
    }

    fn add(&self, name: &str, node: Option<i32>, last_year: i32) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let uri = node.map(|node| SanType::URI(node_uri(node).try_into().unwrap()));
        params.subject_alt_names.extend(uri);
        params.not_after = date_time_ymd(last_year, 1, 1);
        let certificate = params.self_signed(&key).unwrap().pem();
        std::fs::write(self.at(name), key.serialize_pem() + &certificate).unwrap();
        if name != "stranger" {
            let trusted = std::fs::read_to_string(self.truststore()).unwrap_or_default();
            std::fs::write(self.truststore(), trusted + &certificate).unwrap();
        }
    }

    fn tls(&self, mode: GrpcTls) -> NodeTls {
        let files = NodeFiles {
            node: SERVER.0,
            keystore: self.at("server"),
            truststore: self.truststore(),
            options: Default::default(),
        };
        NodeTls::open(mode, files).unwrap()
    }

    /// Connects with this certificate, whether or not a node would use it.
    fn dialer(&self, name: &str) -> Dialer {
        let files = NodeFiles {
            node: 0,
            keystore: self.at(name),
            truststore: self.truststore(),
            options: Default::default(),
        };
        let certificates = NodeCertificates::new(Vec::new(), move || config(&files).map(Arc::new));
        Dialer::with(Arc::new(certificates.unwrap()), Arc::default())
    }
}

fn files() -> Files {
    let files = Files(tempfile::tempdir().unwrap());
    files.add("server", Some(SERVER.0), 4000);
    files.add("node", Some(2), 4000);
    files.add("expired", Some(2), 2000);
    files.add("client", None, 4000);
    files.add("stranger", Some(2), 4000);
    files
}

/// A port with `Identify` for everybody and [`Names`] for nodes. It closes when the sender is dropped.
async fn serve_names(tls: NodeTls) -> (String, watch::Sender<bool>) {
    serve_with(tls, FrontEnd::default()).await
}

async fn serve_with(tls: NodeTls, kafka: FrontEnd) -> (String, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let identity = NodeIdentity::new(SERVER, Incarnation::from_u128(7), None);
    let open = Routes::new(IdentityService::server(identity, klamm_metadata::feature::supported()));
    let services = Services {
        pending_connections_max: 2 * STRANGERS_MAX,
        control: open.clone().add_service(PeerServer::new(Names)),
        open,
        data: Some(Routes::new(PeerServer::new(Names))),
        kafka,
        data_threads: DataThreads::current(),
        tls,
    };
    let (stop, stopping) = watch::channel(false);
    tokio::spawn(serve(listener, services, stopping));
    (address, stop)
}

async fn identified(address: &str) -> i32 {
    let channel = Dialer::default().lazy(SERVER, address).unwrap();
    let reply = IdentityClient::new(channel).identify(IdentifyRequest {}).await;
    reply.unwrap().into_inner().node_id
}

#[tokio::test]
async fn only_nodes_are_served_and_everybody_is_told_who_answers() {
    use Outcome::{Closed, Refused, Served};
    let files = files();
    let plain = Dialer::default();
    let of = |name: &str| files.dialer(name);
    // Who asks, as whom they are served on the control lane, and on the data lane.
    let accepted = [
        (plain.clone(), Served(-1), Served(-1)),
        (of("node"), Served(2), Served(2)),
    ];
    let required = [
        (of("node"), Served(2), Served(2)),
        (plain, Refused, Closed),
        (of("client"), Refused, Closed),
        (of("expired"), Closed, Closed),
        (of("stranger"), Closed, Closed),
    ];
    for (mode, cases) in [(GrpcTls::Accepted, &accepted[..]), (GrpcTls::Required, &required[..])] {
        let tls = files.tls(mode);
        let (address, _stop) = serve_names(tls.clone()).await;
        for (number, (dialer, control, data)) in cases.iter().enumerate() {
            let before = tls.refused();
            let asked = ask_until(dialer.lazy(SERVER, &address).unwrap(), control).await;
            assert_eq!(asked, *control, "{mode:?}, case {number}, control");
            if *control == Refused {
                assert!(tls.refused() > before, "{mode:?}, case {number}: it is not counted");
            }
            let asked = ask_until(data_channel(dialer, SERVER, &address).unwrap(), data).await;
            assert_eq!(asked, *data, "{mode:?}, case {number}, data");
        }
        assert_eq!(identified(&address).await, SERVER.0);
        let other = of("node").lazy(NodeId(3), &address).unwrap();
        assert_eq!(ask(other).await, Closed, "the server is not node 3");
    }
}

/// Opens connections from addresses where no node was met, until there are `max` and one more, which is closed at once.
/// Each says `first`, and nothing more.
async fn fill(address: &str, first: u8, max: usize) -> Vec<TcpStream> {
    let mut open = Vec::new();
    for number in 0..=max {
        let host = u8::try_from(2 + number / per_address(max)).unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
        stream.write_all(&[first]).await.unwrap();
        open.push(stream);
    }
    // The server of the others may have spoken already.
    let ends = open
        .iter_mut()
        .map(|stream| Box::pin(async { stream.read_to_end(&mut Vec::new()).await }));
    let _ = futures_util::future::select_all(ends).await;
    open
}

/// Neither connections that begin TLS and say no more, nor those without TLS.
#[tokio::test]
async fn strangers_do_not_keep_nodes_from_connecting() {
    let files = files();
    let tls = files.tls(GrpcTls::Required);
    let (address, _stop) = serve_names(tls.clone()).await;
    let channel = || files.dialer("node").lazy(SERVER, &address).unwrap();
    let served = || ask_until(channel(), &Outcome::Served(2));
    assert_eq!(served().await, Outcome::Served(2));
    for (first, max) in [(0x16, HANDSHAKES_MAX), (b'P', STRANGERS_MAX)] {
        let before = tls.refused();
        let _open = fill(&address, first, max).await;
        assert!(tls.refused() > before);
        assert_eq!(served().await, Outcome::Served(2));
        assert_eq!(identified(&address).await, SERVER.0);
    }
}

/// Opens an HTTP/2 connection, and sends a request for `path`.
async fn call_path(address: &str, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let length = path.len() as u8;
    // A HEADERS frame that ends stream 1, with POST, http and the path.
    let headers = [0, 0, length + 4, 1, 5, 0, 0, 0, 1, 0x83, 0x86, 4, length];
    stream
        .write_all(&[preface_and_settings, &headers[..], path.as_bytes()].concat())
        .await
        .unwrap();
    read_until_frame(&mut stream, 1).await;
    stream
}

async fn read_until_frame(stream: &mut TcpStream, frame_type: u8) {
    loop {
        let length_and_type = stream.read_u32().await.unwrap();
        stream
            .read_exact(&mut vec![0; 5 + (length_and_type >> 8) as usize])
            .await
            .unwrap();
        if length_and_type as u8 == frame_type {
            return;
        }
    }
}

#[tokio::test]
async fn idle_connections_and_other_http2_clients_make_room_for_nodes() {
    let (address, _stop) = serve_names(NodeTls::default()).await;
    let mut node = call_path(&address, "/klamm.quorum.v1.Identity/Identify").await;
    let mut others = vec![TcpStream::connect(&address).await.unwrap()];
    others[0].write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    for _ in 0..2 * STRANGERS_MAX {
        others.push(call_path(&address, &"/health".repeat(15)).await);
    }
    assert_eq!(identified(&address).await, SERVER.0);
    for oldest in &mut others[..2] {
        let closed = tokio::time::timeout(LIMIT, oldest.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "the oldest connections are evicted");
    }
    node.write_all(b"\0\0\x08\x06\0\0\0\0\0a ping..").await.unwrap();
    read_until_frame(&mut node, 6).await;
}

/// Tells each connection on whose behalf it was made.
struct Tells;

impl KafkaServer for Tells {
    fn serve(self: Arc<Self>, mut stream: Box<dyn ByteStream>, requester: Requester) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            stream.write_all(format!("{requester:?}").as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        })
    }
}

#[tokio::test]
async fn only_nodes_ask_a_broker_on_behalf_of_others() {
    let files = files();
    let alice = Requester::User {
        principal: Principal::user("alice"),
        address: [10, 0, 0, 7].into(),
    };
    let (plain, of) = (Dialer::default(), |name: &str| files.dialer(name));
    for (mode, dialer, is_served) in [
        (GrpcTls::Accepted, plain.clone(), true),
        (GrpcTls::Accepted, of("node"), true),
        (GrpcTls::Required, of("node"), true),
        (GrpcTls::Required, plain, false),
        (GrpcTls::Required, of("client"), false),
    ] {
        let front_end = FrontEnd::default();
        let (address, _stop) = serve_with(files.tls(mode), front_end.clone()).await;
        let ask = async || {
            let mut told = String::new();
            match dial_kafka(&dialer, SERVER, &address, &alice).await {
                Ok(mut stream) => drop(stream.read_to_string(&mut told).await.unwrap()),
                Err(error) => told = error.to_string(),
            }
            told
        };
        let early = ask().await;
        front_end.set(Arc::new(Tells));
        let (early_expected, expected) = if is_served {
            ("this node doesn't serve clients yet", format!("{alice:?}"))
        } else {
            ("grpc_tls", "grpc_tls".to_owned())
        };
        assert!(early.contains(early_expected), "{mode:?}: {early}");
        let told = ask().await;
        assert!(told.contains(&expected), "{mode:?}: {told}");
    }
}

#[test]
fn files_that_are_missing_are_named() {
    let files = NodeFiles {
        node: SERVER.0,
        keystore: PathBuf::from("/nowhere/node.pem"),
        truststore: PathBuf::new(),
        options: Default::default(),
    };
    let error = NodeTls::open(GrpcTls::Accepted, files).err().unwrap();
    assert_eq!(error.to_string(), "reading /nowhere/node.pem");
}
