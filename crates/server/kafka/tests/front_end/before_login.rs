//! What strangers send before they log in: damaged requests, logins and TLS handshakes. None of it reaches the broker,
//! and the node goes on serving others.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_kafka::TokenSettings;
use klamm_metadata::feature::SECURITY_LEVEL;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{ClusterIdentity, UserScramCredential};
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::oauthbearer::{ClientFirst, REFUSAL};
use klamm_security::sasl::provider::Location;
use klamm_security::sasl::scram::{Credential, HashFunction, ITERATIONS_MIN, Login};
use klamm_security::sasl::token::Expected;
use klamm_security::tls::{ClientAuth, ClientFiles, ServerFiles, client_config};
use klamm_security::{Secret, SecurityProtocol};
use klamm_tests::damage::{begin, mutate};
use klamm_wire::{
    ApiVersionsRequest, MetadataRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest, encode_request,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rcgen::{CertificateParams, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection};

use crate::alone::ran_alone;
use crate::client::{Client, Front, no_topics};
use crate::fake::{CLUSTER, Fake};
use crate::fetch::fetch_of;
use crate::garbage::{framed, resident_bytes};
use crate::produce::{batch, produce_of};
use crate::world::{Part, World};

/// Unless `KLAMM_ROUNDS` is set. A connection takes as long as many messages.
const ROUNDS: u64 = 20_000;
const ROUNDS_PER_CONNECTION: u64 = 20;
const AT_ONCE: u64 = 50;
/// How long the node may take to end a connection. A client has 30 s for its login.
const TIMEOUT: Duration = Duration::from_secs(60);

const PASSWORD: &str = "a long password";
/// Stands in the answers of all requests that need a login.
const TOPIC: &str = "only-for-users";

/// A node with a user, alice, and two listeners for logins, the second with TLS.
struct Node {
    front: Front,
    with_tls: SocketAddr,
    tls: Arc<ClientConfig>,
    _folder: TempDir,
}

fn world() -> World {
    let mut world = World::three();
    world.topic(TOPIC, 1, &[Part::of(&[1])]);
    world.level(SECURITY_LEVEL);
    world.apply(Record::ClusterIdentity(ClusterIdentity {
        cluster_id: id_bytes(&CLUSTER.to_be_bytes()),
    }));
    let hash = HashFunction::Sha256;
    let stored = Credential::from_password(hash, &Secret::new(PASSWORD), b"salt".to_vec(), ITERATIONS_MIN);
    world.apply(Record::UserScramCredential(UserScramCredential {
        name: "alice".to_owned(),
        mechanism: 1,
        salt: stored.salt.into(),
        stored_key: stored.stored_key.into(),
        server_key: stored.server_key.into(),
        iterations: stored.iterations,
    }));
    world
}

/// Writes a private key with a certificate that it has signed itself.
fn write_certificate(path: &Path) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    std::fs::write(path, key.serialize_pem() + &certificate.pem()).unwrap();
}

/// Writes the keys of an identity provider. No token here is signed, so their numbers don't matter.
fn write_keys(path: &Path) {
    let number = "A".repeat(43);
    let key = format!(r#"{{"kty":"EC","crv":"P-256","kid":"1","x":"{number}","y":"{number}"}}"#);
    std::fs::write(path, format!(r#"{{"keys":[{key}]}}"#)).unwrap();
}

fn tokens(keys: &Path) -> TokenSettings {
    TokenSettings::new(Location::File(keys.to_owned()), Expected::new("klamm"))
}

async fn node() -> Node {
    let folder = tempfile::tempdir().unwrap();
    let [keystore, keys] = ["node.pem", "keys.json"].map(|name| folder.path().join(name));
    write_certificate(&keystore);
    write_keys(&keys);
    let trusting = ClientFiles {
        truststore: Some(keystore.clone()),
        keystore: None,
        checks_name: true,
        options: Default::default(),
    };
    let front = Front::start_with(Fake::new(world()), |settings| {
        let security = &mut settings.listeners[0].security;
        security.mechanisms = Mechanism::ALL.to_vec();
        security.tokens = Some(tokens(&keys));
        security.tls = Some(ServerFiles {
            keystore,
            truststore: None,
            client_auth: ClientAuth::None,
            options: Default::default(),
        });
        let mut other = settings.listeners[0].clone();
        (other.name, other.protocol) = ("TLS".to_owned(), SecurityProtocol::SaslSsl);
        settings.listeners[0].protocol = SecurityProtocol::SaslPlaintext;
        settings.listeners.push(other);
    });
    let front = front.await;
    Node {
        with_tls: front.server.listeners()[1].address,
        front,
        tls: client_config(&trusting).unwrap(),
        _folder: folder,
    }
}

impl Node {
    /// Sends bytes, and returns everything that comes until the node ends the connection.
    async fn exchange(&self, stranger: u64, address: SocketAddr, bytes: Vec<u8>) -> Vec<u8> {
        // Each has an address of its own, since answers to repeated failures from one address are delayed.
        let [.., one, two] = stranger.to_be_bytes();
        let mut stream = connect_from(Ipv4Addr::new(127, 1, one, two), address).await;
        let mut answers = Vec::new();
        let all = async {
            // The node may end the connection before everything is sent.
            let _ = stream.write_all(&bytes).await;
            let _ = stream.shutdown().await;
            let _ = stream.read_to_end(&mut answers).await;
        };
        timeout(TIMEOUT, all).await.expect("the connection ends");
        answers
    }

    /// A client that has logged in.
    async fn alice(&self) -> Client {
        let mut client = self.front.client().await;
        let mechanism = HashFunction::Sha256.mechanism();
        client.call(&SaslHandshakeRequest { mechanism }, 1).await;
        let login = Login::new(HashFunction::Sha256, "alice", Secret::new(PASSWORD), "abc");
        let (last, proof) = login.answer(&say(&mut client, login.first_message()).await).unwrap();
        proof.check(&say(&mut client, last).await).unwrap();
        client
    }

    fn assert_untouched(&self) {
        let reached = self.front.fake.with(|state| (state.handed.len(), state.fetches.len()));
        assert_eq!(reached, (0, 0), "requests got through without a login");
    }
}

async fn connect_from(own: Ipv4Addr, address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((own, 0).into()).unwrap();
    socket.connect(address).await.unwrap()
}

async fn say(client: &mut Client, message: Vec<u8>) -> Bytes {
    let request = SaslAuthenticateRequest {
        auth_bytes: message.into(),
    };
    let reply = client.call(&request, 2).await;
    let answer = reply.read::<SaslAuthenticateRequest>();
    assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
    answer.auth_bytes
}

fn request<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let frame = encode_request(request, version, 7, Some("stranger"));
    frame.unwrap().into_bytes().to_vec()
}

/// Logins that fail, as lists of frames.
fn logins() -> Vec<Vec<Vec<u8>>> {
    let versions = ApiVersionsRequest {
        client_software_name: "stranger",
        client_software_version: "1",
        ..Default::default()
    };
    let handshake = |mechanism, version| request(&SaslHandshakeRequest { mechanism }, version);
    let message = |bytes: &'static [u8]| {
        let auth_bytes = Bytes::from_static(bytes);
        request(&SaslAuthenticateRequest { auth_bytes }, 2)
    };
    let guess: &[u8] = b"\0alice\0a guess";
    let first: &[u8] = b"n,,n=alice,r=abc";
    let last: &[u8] = b"c=biws,r=abc,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    vec![
        vec![request(&versions, 3), handshake("PLAIN", 1), message(guess)],
        vec![handshake("PLAIN", 0), framed(guess)],
        vec![handshake("SCRAM-SHA-256", 1), message(first), message(last)],
        vec![handshake("SCRAM-SHA-512", 0), framed(first), framed(last)],
        vec![
            handshake("OAUTHBEARER", 1),
            message(b"n,,\x01auth=Bearer a.b.c\x01\x01"),
            message(b"\x01"),
        ],
        vec![handshake("GSSAPI", 1), message(b"")],
    ]
}

/// A login in which frames are missing, doubled or in another order, then requests that need one, and in most cases
/// damage in their bytes.
fn damaged(random: &mut StdRng, logins: &[Vec<Vec<u8>>], later: &[Vec<u8>]) -> Vec<u8> {
    let mut frames = logins[random.random_range(0..logins.len())].clone();
    let at = random.random_range(0..frames.len());
    match random.random_range(0..5) {
        0 => drop(frames.remove(at)),
        1 => frames.insert(at, logins[random.random_range(0..logins.len())][0].clone()),
        2 => frames.insert(at, later[random.random_range(0..later.len())].clone()),
        3 => frames.rotate_left(at),
        _ => {}
    }
    frames.extend_from_slice(later);
    let mut bytes = frames.concat();
    if random.random_bool(0.7) {
        mutate(random, &mut bytes);
    }
    bytes
}

fn is_shown(answers: &[u8]) -> bool {
    answers.windows(TOPIC.len()).any(|part| part == TOPIC.as_bytes())
}

#[tokio::test]
async fn mutated_requests_before_a_login_get_nowhere() {
    if ran_alone(1024) {
        return;
    }
    let (mut random, rounds) = begin(ROUNDS);
    let node = node().await;
    let mut alice = node.alice().await;
    let everything = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let later = [
        request(&everything, 9),
        request(&produce_of(TOPIC, 0, batch(b"x"), -1), 9),
        request(&fetch_of(TOPIC, 0, 0), 11),
    ];
    let (logins, before) = (logins(), resident_bytes());
    for round in 0..(rounds / ROUNDS_PER_CONNECTION).div_ceil(AT_ONCE) {
        let strangers = (0..AT_ONCE).map(|number| {
            let bytes = damaged(&mut random, &logins, &later);
            node.exchange(round * AT_ONCE + number, node.front.address, bytes)
        });
        for answers in join_all(strangers.collect::<Vec<_>>()).await {
            assert!(!is_shown(&answers), "{answers:?}");
        }
        node.assert_untouched();
        alice.call(&no_topics(), 9).await;
    }
    assert!(resident_bytes() < before + (64 << 20), "{before} {}", resident_bytes());
    // After a login, the same requests are answered.
    let mut client = node.alice().await;
    for (request, version) in later.iter().zip([9, 9, 11]) {
        client.send_bytes(request).await;
        let answer = client.receive(version).await.unwrap().bytes;
        assert!(is_shown(&answer), "{answer:?}");
    }
    let reached = node.front.fake.with(|state| (state.handed.len(), state.fetches.len()));
    assert_eq!(reached, (1, 1));
}

#[tokio::test]
async fn mutated_tls_handshakes_are_refused() {
    let (mut random, rounds) = begin(ROUNDS);
    let node = node().await;
    let name = ServerName::try_from("localhost").unwrap();
    for round in 0..(rounds / ROUNDS_PER_CONNECTION).div_ceil(AT_ONCE) {
        let strangers = (0..AT_ONCE).map(|number| {
            let mut hello = Vec::new();
            let mut client = ClientConnection::new(node.tls.clone(), name.clone()).unwrap();
            client.write_tls(&mut hello).unwrap();
            mutate(&mut random, &mut hello);
            node.exchange(round * AT_ONCE + number, node.with_tls, hello)
        });
        join_all(strangers.collect::<Vec<_>>()).await;
    }
    node.assert_untouched();
    let stream = TcpStream::connect(node.with_tls).await.unwrap();
    TlsConnector::from(node.tls.clone())
        .connect(name, stream)
        .await
        .unwrap();
}

#[tokio::test]
async fn memory_before_a_login_is_bounded() {
    if ran_alone(4096) {
        return;
    }
    let node = node().await;
    let before = resident_bytes();
    let mut open = Vec::new();
    for _ in 0..500 {
        let mut client = node.front.client().await;
        // All of a request but its last byte.
        let unfinished = framed(&[0; 4000]);
        client.send_bytes(&unfinished[..unfinished.len() - 1]).await;
        open.push(client);
    }
    for length in [i32::MAX, i32::MIN, -1, 1 << 20] {
        let mut client = node.front.client().await;
        client.send_bytes(&length.to_be_bytes()).await;
        assert!(client.is_closed().await, "{length}");
    }
    let handshake = SaslHandshakeRequest {
        mechanism: "OAUTHBEARER",
    };
    let message = ClientFirst::of(Secret::new("x".repeat(60_000))).message().unwrap();
    let auth_bytes = message.clone().into();
    let token = request(&SaslAuthenticateRequest { auth_bytes }, 2);
    for _ in 0..300 {
        let mut client = node.front.client().await;
        client.call(&handshake, 1).await;
        // The node ends most of these connections, since one address may not send many long tokens at once.
        let _ = client.stream.write_all(&token[..token.len() - 1]).await;
        open.push(client);
    }
    let mut other = node.front.client().await;
    other.stream = connect_from(Ipv4Addr::new(127, 2, 0, 1), node.front.address).await;
    other.call(&handshake, 1).await;
    assert_eq!(say(&mut other, message).await, REFUSAL);
    node.alice().await.call(&no_topics(), 9).await;
    assert!(resident_bytes() < before + (32 << 20), "{before} {}", resident_bytes());
}
