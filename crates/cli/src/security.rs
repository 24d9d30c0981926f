//! `klamm security`: certificates for TLS, from a CA of the cluster's own.
//!
//! Each file is a PEM file as Kafka's brokers and clients take it: the private key, then its certificate.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow};
use klamm_security::node::node_uri;
use klamm_text::Encodings;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use serde_json::json;

use crate::Common;
use crate::failure::Failure;
use crate::output;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Ten years. A cluster whose certificates end at the same time stops as a whole.
const VALID: Duration = Duration::from_secs(3650 * 24 * 3600);
const CA_NAME: &str = "Klamm CA";
const CA_FILE: &str = "ca.pem";
const CA_KEY_FILE: &str = "ca-key.pem";

#[derive(clap::Subcommand)]
pub enum Command {
    /// Generate a private CA and certificates for nodes and clients, valid for ten years. An existing CA in the
    /// directory is reused, and no file is overwritten.
    Init(Args),
}

#[derive(clap::Args)]
pub struct Args {
    /// The output directory.
    dir: PathBuf,
    /// All host names and IP addresses of a node; repeat for each node. Prefix the list with the node's id to use the
    /// certificate for authentication between nodes as well.
    #[arg(long, value_name = "[ID=]HOST,…", required_unless_present = "client")]
    node: Vec<NodeNames>,
    /// A client that authenticates with a certificate. Its principal is User:CN=NAME.
    #[arg(long, value_name = "NAME")]
    client: Vec<String>,
    /// Keep existing certificates and generate only the missing ones.
    #[arg(long)]
    missing: bool,
}

/// A node as the command line names it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeNames {
    id: Option<i32>,
    hosts: Vec<String>,
}

impl FromStr for NodeNames {
    type Err = String;

    fn from_str(text: &str) -> Result<NodeNames, String> {
        let (id, hosts) = match text.split_once('=') {
            None => (None, text),
            Some((id, hosts)) => {
                let id = id.trim().parse().ok().filter(|id| *id >= 0);
                (Some(id.ok_or("expected a node id before =")?), hosts)
            }
        };
        let hosts: Vec<String> = hosts.split(',').map(|host| host.trim().to_owned()).collect();
        if hosts.iter().any(String::is_empty) {
            Err("expected a comma-separated list of the node's host names and addresses".to_owned())
        } else {
            Ok(NodeNames { id, hosts })
        }
    }
}

pub fn run(common: &Common, command: &Command) -> Result<ExitCode, Failure> {
    let Command::Init(args) = command;
    std::fs::create_dir_all(&args.dir).with_context(|| format!("creating {}", args.dir.display()))?;
    let folder = args.dir.canonicalize().context("resolving the directory")?;
    let nodes: Vec<Certificate> = args.node.iter().map(Certificate::node).collect();
    let clients: Vec<Certificate> = args.client.iter().map(|name| Certificate::client(name)).collect();
    let is_wanted = |one: &&Certificate| !args.missing || !folder.join(&one.file).exists();
    let wanted: Vec<&Certificate> = nodes.iter().chain(&clients).filter(is_wanted).collect();
    make(&folder, &wanted)?;
    let files: Vec<PathBuf> = wanted.iter().map(|one| folder.join(&one.file)).collect();
    let value = json!({"ca": folder.join(CA_FILE), "files": files});
    output::print(common.output, &value, |_| advice(&folder, &nodes, &clients))?;
    Ok(ExitCode::SUCCESS)
}

/// Writes a CA, and a certificate for nodes on this machine. Returns the paths of both.
pub fn for_this_machine(folder: &Path) -> Result<(PathBuf, PathBuf), Failure> {
    let hosts = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    let certificate = Certificate::node(&NodeNames { id: None, hosts });
    make(folder, &[&certificate])?;
    Ok((folder.join(CA_FILE), folder.join(certificate.file)))
}

/// Writes all certificates, or none if one of the files exists.
fn make(folder: &Path, wanted: &[&Certificate]) -> Result<(), Failure> {
    for certificate in wanted {
        let path = folder.join(&certificate.file);
        if path.exists() {
            let reason = anyhow!("{} already exists; delete it to generate a new one", path.display());
            return Err(Failure::new(Failure::REFUSED, reason));
        }
    }
    // The key of the CA may be elsewhere by now.
    if wanted.is_empty() {
        return Ok(());
    }
    let issuer = issuer(folder)?;
    for certificate in wanted {
        let doing = || format!("generating a certificate for {}", certificate.name);
        let text = certificate.issue(&issuer).with_context(doing)?;
        write_new(&folder.join(&certificate.file), &text)?;
    }
    Ok(())
}

/// A certificate to make.
struct Certificate {
    /// The common name.
    name: String,
    file: String,
    hosts: Vec<String>,
    /// The id of the node that it names.
    node: Option<i32>,
    usages: Vec<ExtendedKeyUsagePurpose>,
}

impl Certificate {
    fn node(names: &NodeNames) -> Certificate {
        let hosts = names.hosts.clone();
        let named = hosts.iter().find(|host| !host.starts_with('*')).or(hosts.first());
        let name = named.cloned().unwrap_or_default();
        Certificate {
            // Several nodes may have one host.
            file: file("node", &names.id.map_or_else(|| name.clone(), |id| id.to_string())),
            name,
            hosts,
            node: names.id,
            // Nodes also connect to each other.
            usages: vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        }
    }

    fn client(name: &str) -> Certificate {
        Certificate {
            file: file("client", name),
            name: name.to_owned(),
            hosts: Vec::new(),
            node: None,
            usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
        }
    }

    /// The private key and the certificate.
    fn issue(&self, issuer: &Issuer<'_, KeyPair>) -> anyhow::Result<String> {
        if self.name.is_empty() || self.hosts.iter().any(String::is_empty) {
            return Err(anyhow!("a name is empty"));
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = params(&self.name, self.hosts.clone())?;
        if let Some(node) = self.node {
            params.subject_alt_names.push(SanType::URI(node_uri(node).try_into()?));
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = self.usages.clone();
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, issuer)?;
        Ok(key.serialize_pem() + &certificate.pem())
    }
}

/// `node-kafka-1.example.pem`
fn file(kind: &str, name: &str) -> String {
    let allowed = |char: char| char.is_alphanumeric() || matches!(char, '.' | '-' | '_');
    format!("{kind}-{}.pem", name.replace(|char| !allowed(char), "_"))
}

fn params(name: &str, hosts: Vec<String>) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    // The clocks of other machines may be behind.
    params.not_before = epoch + now.saturating_sub(DAY);
    params.not_after = epoch + now + VALID;
    Ok(params)
}

fn ca_params() -> anyhow::Result<CertificateParams> {
    let mut params = params(CA_NAME, Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// The folder's CA, which is made if there is none.
fn issuer(folder: &Path) -> Result<Issuer<'static, KeyPair>, Failure> {
    let (file, key_file) = (folder.join(CA_FILE), folder.join(CA_KEY_FILE));
    if !file.exists() {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("generating the CA's key")?;
        write_new(&key_file, &key.serialize_pem())?;
        let ca = CertifiedIssuer::self_signed(ca_params()?, key).context("generating the CA")?;
        write_new(&file, &ca.pem())?;
    }
    let doing = || format!("reading the CA's key from {}", key_file.display());
    let key = klamm_text::read(&key_file, Encodings::Unicode).with_context(doing)?;
    let key = KeyPair::from_pem(&key).with_context(doing)?;
    let of_ca = || format!("reading {}", file.display());
    let ca = klamm_text::read(&file, Encodings::Unicode).with_context(of_ca)?;
    Ok(Issuer::from_ca_cert_pem(&ca, key).with_context(of_ca)?)
}

/// Writes a file that only this user can read.
fn write_new(path: &Path, text: &str) -> anyhow::Result<()> {
    let doing = || format!("writing {}", path.display());
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = opened.with_context(doing)?;
    file.write_all(text.as_bytes()).with_context(doing)?;
    file.sync_all().with_context(doing)
}

/// What to do with the files.
fn advice(folder: &Path, nodes: &[Certificate], clients: &[Certificate]) -> String {
    let ca = folder.join(CA_FILE).display().to_string();
    let mut text = format!(
        "Give every node and client a copy of {ca} and its own file. None of them needs {CA_KEY_FILE}:\n\
         keep it in a safe place.\n"
    );
    for node in nodes {
        let (name, file) = (&node.name, folder.join(&node.file).display().to_string());
        let title = node.node.map_or_else(|| name.clone(), |id| format!("{id} ({name})"));
        let host = if name.contains(':') {
            format!("[{name}]")
        } else {
            name.clone()
        };
        text += &format!(
            "
Settings for node {title}:

listeners = [\"CLIENTS://0.0.0.0:9093\"]
advertised_listeners = [\"CLIENTS://{host}:9093\"]
listener_security_protocol_map = [\"CLIENTS:SSL\"]
ssl_keystore_location = \"{file}\"
ssl_truststore_location = \"{ca}\"
"
        );
        if node.node.is_some() {
            text += &format!(
                "grpc_tls = \"required\"\ngrpc_ssl_keystore_location = \"{file}\"\ngrpc_ssl_truststore_location = \"{ca}\"\n"
            );
        }
        if let Some(first) = clients.first() {
            // Not required: listeners with a login have the same setting.
            text += &format!(
                "ssl_client_auth = \"requested\"\nauthorization = \"on\"\nsuper_users = [\"User:CN={}\"]\n",
                first.name
            );
        }
    }
    if nodes.iter().any(|node| node.node.is_some()) {
        text += "
On a running cluster, set grpc_tls to `accepted` on all nodes first, then to `used`, and finally to `required`.
";
    }
    if let (Some(first), false) = (clients.first(), nodes.is_empty()) {
        text += &format!(
            "
Initially only {} has access. Grant access to others with `klamm acl create`. Users who log in with a password
(`klamm user create`) need a SASL_SSL listener.
",
            first.name
        );
    }
    for client in clients {
        text += &of_client(&client.name, &ca, &folder.join(&client.file).display().to_string());
    }
    text
}

fn of_client(name: &str, ca: &str, file: &str) -> String {
    format!(
        "
Settings for client {name}, in client.properties for Java and for klamm --command-config:

security.protocol=SSL
ssl.truststore.type=PEM
ssl.truststore.location={ca}
ssl.keystore.type=PEM
ssl.keystore.location={file}

For kafka-python:

security_protocol=\"SSL\", ssl_cafile=\"{ca}\", ssl_certfile=\"{file}\", ssl_keyfile=\"{file}\"

For confluent-kafka:

\"security.protocol\": \"SSL\", \"ssl.ca.location\": \"{ca}\", \"ssl.certificate.location\": \"{file}\", \"ssl.key.location\": \"{file}\"
"
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use klamm_security::Certificates;
    use klamm_security::node::NodeFiles;
    use klamm_security::tls::{ClientAuth, ClientFiles, ServerFiles, client_config, server_config};

    use super::*;

    fn node(names: &str) -> Certificate {
        Certificate::node(&names.parse().unwrap())
    }

    #[test]
    fn an_id_is_a_number_before_the_names() {
        assert_eq!(
            "7=a.example, 10.0.0.1".parse(),
            Ok(NodeNames {
                id: Some(7),
                hosts: vec!["a.example".to_owned(), "10.0.0.1".to_owned()],
            })
        );
        for wrong in ["=a", "a=b", "-1=a"] {
            assert!(wrong.parse::<NodeNames>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn files_can_be_used_and_stay_as_they_are() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let nodes = ["kafka-1.example,10.0.0.1", "*.example", "7=kafka-1.example"].map(node);
        let (alice, bob) = (Certificate::client("alice"), Certificate::client("bob"));
        make(folder.path(), &[&nodes[0], &nodes[1], &nodes[2], &alice]).unwrap();
        let ca = std::fs::read(at(CA_FILE)).unwrap();
        make(folder.path(), &[&bob]).unwrap();
        assert_eq!(std::fs::read(at(CA_FILE)).unwrap(), ca);
        for node in ["node-kafka-1.example.pem", "node-_.example.pem"] {
            let files = ServerFiles {
                keystore: at(node),
                truststore: Some(at(CA_FILE)),
                client_auth: ClientAuth::Required,
                options: Default::default(),
            };
            server_config(&files).unwrap();
        }
        let of_node = NodeFiles {
            node: 7,
            keystore: at("node-7.pem"),
            truststore: at(CA_FILE),
            options: Default::default(),
        };
        Certificates::of_node(of_node).unwrap();
        for client in ["client-alice.pem", "client-bob.pem"] {
            let files = ClientFiles {
                truststore: Some(at(CA_FILE)),
                keystore: Some(at(client)),
                checks_name: true,
                options: Default::default(),
            };
            client_config(&files).unwrap();
            let mode = std::fs::metadata(at(client)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        let refused = make(folder.path(), &[&node("kafka-2.example"), &alice]).unwrap_err();
        assert_eq!(refused.code, Failure::REFUSED);
        assert!(
            refused.to_string().contains("client-alice.pem already exists"),
            "{refused}"
        );
        assert!(!at("node-kafka-2.example.pem").exists());
        std::fs::remove_file(at(CA_KEY_FILE)).unwrap();
        make(folder.path(), &[]).unwrap();
    }
}
