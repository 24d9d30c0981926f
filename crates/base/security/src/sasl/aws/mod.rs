//! The client's side of Amazon MSK's IAM login: a request that is signed with AWS credentials.
//!
//! `AWS_MSK_IAM` sends the signed request as JSON, and `OAUTHBEARER` sends its URL as the token. The EC2 instance
//! metadata service is contacted only if a variable or a profile asks for that.

mod exchange;
mod plan;
mod signature;

use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use klamm_http_client::Proxies;
use klamm_text::providers::{Host, System};
use regex::Regex;
use serde_json::{Map, Value};
use tokio::sync::Mutex;

use self::exchange::{Exchange, Lease};
use self::plan::{Plan, Planner};
use self::signature::{Parameters, Unsigned, query};
use super::SaslError;
use super::provider::FetchError;
use crate::Secret;

/// The name of the mechanism.
pub const MECHANISM: &str = "AWS_MSK_IAM";

const VERSION: &str = "2020_10_22";
const USER_AGENT: &str = "klamm";
const VALID_SECONDS: u32 = 900;
/// Temporary credentials are replaced this long before they end.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// How long a renewal may take while the previous credentials still work.
const RENEWAL_MAX: Duration = Duration::from_secs(2);

/// An AWS access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    pub key_id: String,
    pub secret_key: Secret,
    /// Temporary credentials have one.
    pub session_token: Option<Secret>,
}

/// An IAM role to assume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    pub arn: String,
    pub session_name: Option<String>,
    pub external_id: Option<String>,
}

/// The options of the login module. Without any, the credentials come from the process's surroundings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Takes precedence over `role` and `credentials`.
    pub profile: Option<String>,
    pub role: Option<Role>,
    pub credentials: Option<Credentials>,
    pub sts_region: Option<String>,
}

/// Why no request can be signed. The text never contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum AwsError {
    #[error(
        "no AWS credentials were found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile or \
         AWS_WEB_IDENTITY_TOKEN_FILE, or AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance"
    )]
    NoCredentials,
    #[error("the AWS profile {0} is missing, unreadable or without credentials")]
    EmptyProfile(String),
    #[error("the AWS profile {0} uses {1}, which is not supported; see `aws configure export-credentials`")]
    UnsupportedProfile(String, &'static str),
    #[error("assuming an AWS role needs an endpoint; set AWS_REGION or AWS_ENDPOINT_URL_STS")]
    NoSts,
    #[error("{0} must be an https:// URL, or an http:// URL of this machine or of the container's credential agent")]
    Url(&'static str),
    #[error("the token file {0} cannot be read: {1}")]
    TokenFile(String, String),
    #[error("the broker's name {0} does not tell its AWS region; set AWS_REGION")]
    NoRegion(String),
    #[error("{0} is malformed")]
    Malformed(&'static str),
    #[error("getting temporary AWS credentials")]
    Fetch(#[from] FetchError),
    #[error("looking for AWS credentials")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl AwsError {
    /// Whether the same may work later, without anybody changing a setting or a file.
    pub fn may_pass(&self) -> bool {
        matches!(self, AwsError::Fetch(error) if error.may_pass())
    }
}

/// Signs logins. Files are read again for each login, and clones share the temporary credentials.
#[derive(Clone)]
pub struct Iam {
    options: Arc<Options>,
    host: Arc<dyn Host + Send + Sync>,
    held: Arc<Mutex<Option<(Plan, Lease)>>>,
}

impl Iam {
    pub fn new(options: Options) -> Iam {
        Iam::on_host(options, Arc::new(System))
    }

    /// Takes the files and variables from `host`.
    pub fn on_host(options: Options, host: Arc<dyn Host + Send + Sync>) -> Iam {
        Iam {
            options: Arc::new(options),
            host,
            held: Arc::default(),
        }
    }

    /// The only message of `AWS_MSK_IAM` to the broker with this host name.
    ///
    /// # Errors
    /// There are no credentials, or the region is unknown.
    pub async fn message(&self, broker: &str) -> Result<Vec<u8>, AwsError> {
        let (credentials, region) = self.prepare(broker).await?;
        let mut fields = connect(broker, &region, &credentials);
        fields.extend([("version", VERSION), ("host", broker), ("user-agent", USER_AGENT)].map(owned));
        let field = |(name, value): (&str, String)| (name.to_ascii_lowercase(), Value::from(value));
        let fields: Map<String, Value> = fields.into_iter().map(field).collect();
        Ok(Value::from(fields).to_string().into_bytes())
    }

    /// A token of `OAUTHBEARER` for the broker with this host name.
    ///
    /// # Errors
    /// There are no credentials, or the region is unknown.
    pub async fn token(&self, broker: &str) -> Result<Secret, AwsError> {
        let (credentials, region) = self.prepare(broker).await?;
        let host = format!("kafka.{region}.amazonaws.com");
        let mut parameters = connect(&host, &region, &credentials);
        parameters.push(owned(("User-Agent", USER_AGENT)));
        let url = format!("https://{host}/?{}", query(&parameters));
        Ok(Secret::new(URL_SAFE_NO_PAD.encode(url)))
    }

    async fn prepare(&self, broker: &str) -> Result<(Credentials, String), AwsError> {
        let (iam, broker) = (self.clone(), broker.to_owned());
        let planning = tokio::task::spawn_blocking(move || {
            let (options, host) = (&*iam.options, &*iam.host);
            let planner = Planner { options, host };
            let plan = planner.plan()?;
            let region = region_in(&broker).map(str::to_owned).or_else(|| planner.region());
            Ok::<_, AwsError>((plan, region.ok_or(AwsError::NoRegion(broker))?))
        });
        let (plan, region) = planning.await??;
        Ok((self.credentials(plan).await?, region))
    }

    async fn credentials(&self, plan: Plan) -> Result<Credentials, AwsError> {
        let mut held = self.held.lock().await;
        let lasting = |margin: Duration| {
            let (_, lease) = held.as_ref().filter(|(former, _)| *former == plan)?;
            (SystemTime::now() + margin < lease.ends_at?).then(|| lease.credentials.clone())
        };
        if let Some(credentials) = lasting(RENEWAL_MARGIN) {
            return Ok(credentials);
        }
        let exchange = Exchange {
            proxies: Proxies::from_variables(&|name| self.host.variable(name)),
            sts_region: self.options.sts_region.as_deref(),
        };
        let following = Box::pin(exchange.follow(&plan));
        let lease = match lasting(2 * RENEWAL_MAX) {
            None => following.await?,
            Some(previous) => match tokio::time::timeout(RENEWAL_MAX, following).await {
                Ok(Ok(lease)) => lease,
                failure => {
                    let cause = failure.ok().and_then(Result::err).map(|error| format!("{error:?}"));
                    tracing::warn!(
                        cause,
                        "refreshing the AWS credentials failed; the current ones are still valid"
                    );
                    return Ok(previous);
                }
            },
        };
        let credentials = lease.credentials.clone();
        *held = Some((plan, lease));
        Ok(credentials)
    }
}

impl fmt::Debug for Iam {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Iam").field(&self.options).finish()
    }
}

impl PartialEq for Iam {
    fn eq(&self, other: &Iam) -> bool {
        self.options == other.options
    }
}

impl Eq for Iam {}

/// Checks the broker's answer to [`Iam::message`].
///
/// # Errors
/// The answer is not that of a successful login.
pub fn check_answer(answer: &[u8]) -> Result<(), SaslError> {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    if answer["version"] == VERSION {
        Ok(())
    } else {
        Err(SaslError::Malformed)
    }
}

fn connect(host: &str, region: &str, credentials: &Credentials) -> Parameters {
    let request = Unsigned {
        host,
        region,
        service: "kafka-cluster",
        parameters: vec![owned(("Action", "kafka-cluster:Connect"))],
        valid_seconds: VALID_SECONDS,
    };
    request.sign(credentials, SystemTime::now())
}

fn owned((name, value): (&'static str, &str)) -> (&'static str, String) {
    (name, value.to_owned())
}

/// The last label of a host name that has the form of an AWS region.
fn region_in(host: &str) -> Option<&str> {
    static REGION: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = "^(af|ap|ca|cn|eu|eusc|il|me|mx|sa|us)(-[a-z]+)+-[0-9]+$";
        Regex::new(pattern).expect("the pattern is valid")
    });
    host.rsplit('.').find(|label| REGION.is_match(label))
}

#[cfg(test)]
mod tests;
