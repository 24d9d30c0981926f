//! Nodes that know each other by certificates: they work as without, and a certificate that expires or is replaced takes no
//! node out of the cluster.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use klamm_faults::{Member, Roles};
use klamm_security::node::node_uri;
use rcgen::{CertificateParams, Issuer, KeyPair, SanType, date_time_ymd};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::shapes::{TIMEOUT, lines, started};
use crate::support::{get, klamm, samples};

const NODES: [i32; 3] = [1, 2, 3];
const EXPIRING: i32 = 2;
/// Longer than a node takes to notice a replaced file.
const VALID: Duration = Duration::from_secs(9);
const DAY: Duration = Duration::from_secs(24 * 3600);

struct Certificates(TempDir);

impl Certificates {
    fn new() -> Certificates {
        let folder = tempfile::tempdir().unwrap();
        let named = NODES.map(|id| format!("{id}=127.0.0.1"));
        let mut arguments = vec!["security", "init", folder.path().to_str().unwrap()];
        arguments.extend(named.iter().flat_map(|node| ["--node", node]));
        klamm(&arguments).good();
        Certificates(folder)
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn of_node(&self, id: i32) -> PathBuf {
        self.at(&format!("node-{id}.pem"))
    }

    fn member(&self, id: i32) -> Member {
        Member::new(id, Roles::Both)
            .set("grpc_tls", "required")
            .set("grpc_ssl_keystore_location", self.of_node(id).display())
            .set("grpc_ssl_truststore_location", self.at("ca.pem").display())
    }

    /// Replaces the certificate of a node by one that is valid for so long from now.
    fn replace(&self, id: i32, valid: Duration) {
        let read = |name: &str| std::fs::read_to_string(self.at(name)).unwrap();
        let key = KeyPair::from_pem(&read("ca-key.pem")).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), key).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let uri = SanType::URI(node_uri(id).try_into().unwrap());
        params.subject_alt_names.push(uri);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        params.not_after = date_time_ymd(1970, 1, 1) + now + valid;
        let text = key.serialize_pem() + &params.signed_by(&key, &issuer).unwrap().pem();
        std::fs::write(self.at("new"), text).unwrap();
        std::fs::rename(self.at("new"), self.of_node(id)).unwrap();
    }
}

/// Waits until a node's log has this text.
async fn told(log: &Path, text: &str) {
    let waiting = async {
        while !std::fs::read_to_string(log).unwrap().contains(text) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(
        timeout(TIMEOUT, waiting).await.is_ok(),
        "{text:?} is not in {}",
        log.display()
    );
}

#[tokio::test]
async fn nodes_know_each_other_by_certificates() {
    let certificates = Certificates::new();
    let members = NODES.map(|id| certificates.member(id));
    let (mut nodes, cli, _folder) = started(members.into()).await;
    let active = |quorum: Option<i64>| i32::try_from(quorum.unwrap()).unwrap();
    cli.create_orders(6, 3);
    cli.produce("orders", &lines("before"));
    let killed = active(cli.quorum().leader);
    let other = nodes.http(killed % 3 + 1).unwrap();
    let metrics_of_killed = || get(&other, &format!("/cluster/metrics/{killed}")).1;
    assert!(metrics_of_killed().contains("klamm_broker_fenced 0"));
    nodes.kill(&[killed]).await.unwrap();
    assert_eq!(metrics_of_killed(), format!("node {killed} is not responding\n"));
    cli.produce("orders", &lines("meanwhile"));
    nodes.start(&[killed]).await.unwrap();
    cli.until_in_sync("orders", 3);
    assert_eq!(cli.read("orders"), [lines("before"), lines("meanwhile")].concat());

    certificates.replace(EXPIRING, VALID);
    // A certificate is still valid throughout its last second, and a connection from that second would stay open.
    let expired = Instant::now() + VALID + Duration::from_secs(1);
    told(&nodes.log(EXPIRING), "new connections use the new certificate").await;
    sleep_until(expired).await;
    // Its open connections go on, but it can't be connected to any node that starts now.
    let active = active(cli.quorum().leader);
    let restarted = NODES.into_iter().find(|id| *id != EXPIRING && *id != active).unwrap();
    let again = [restarted];
    nodes.kill(&again).await.unwrap();
    let (log, http) = (nodes.log(restarted), nodes.http(EXPIRING).unwrap());
    let own_log = nodes.log(EXPIRING);
    let renewed = async {
        told(&log, &format!("no TLS connection to node {EXPIRING}")).await;
        told(&own_log, "no TLS connection to node").await;
        assert_eq!(samples(&http)["klamm_broker_fenced"], 0.0);
        certificates.replace(EXPIRING, DAY);
    };
    let (started, ()) = tokio::join!(nodes.start(&again), renewed);
    started.unwrap();
    cli.until_in_sync("orders", 3);
}
