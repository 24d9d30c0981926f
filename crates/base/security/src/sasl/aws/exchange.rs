//! Gets temporary credentials from AWS STS, a container's agent or the EC2 instance metadata service.

use std::time::SystemTime;

use klamm_http_client::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use klamm_http_client::{Method, Proxies, Request, Uri};
use serde_json::Value;
use x509_cert::der::DateTime;

use super::plan::{Plan, built};
use super::signature::{Parameters, Unsigned, query};
use super::{AwsError, Credentials, Role, VALID_SECONDS, region_in};
use crate::Secret;
use crate::sasl::provider::{send, xml_text};

/// Credentials, and their end if they have one.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub credentials: Credentials,
    pub ends_at: Option<SystemTime>,
}

pub(super) struct Exchange<'a> {
    pub proxies: Proxies,
    /// The region for an STS endpoint whose name does not tell it.
    pub sts_region: Option<&'a str>,
}

impl Exchange<'_> {
    pub async fn follow(&self, plan: &Plan) -> Result<Lease, AwsError> {
        match plan {
            Plan::Known(credentials) => Ok(Lease {
                credentials: credentials.clone(),
                ends_at: None,
            }),
            Plan::Container { url, authorization } => ask_agent(url, authorization.as_ref()).await,
            Plan::Instance { service } => ask_instance(service).await,
            Plan::WebIdentity { sts, role, token } => {
                let mut form = parameters("AssumeRoleWithWebIdentity", role);
                form.push(("WebIdentityToken", token.reveal().to_owned()));
                let request = Request::new(Method::POST, sts.clone());
                let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
                self.ask_sts(request.body(query(&form))).await
            }
            Plan::AssumeRole { sts, role, caller } => {
                let caller = Box::pin(self.follow(caller)).await?.credentials;
                let host = sts.authority().map_or("", |authority| authority.as_str());
                let sts_region = self
                    .sts_region
                    .filter(|region| *region != "aws-global" && host != "sts.amazonaws.com");
                let request = Unsigned {
                    host,
                    region: region_in(host).or(sts_region).unwrap_or("us-east-1"),
                    service: "sts",
                    parameters: parameters("AssumeRole", role),
                    valid_seconds: VALID_SECONDS,
                };
                let signed = query(&request.sign(&caller, SystemTime::now()));
                let url = format!("{}://{host}/?{signed}", sts.scheme_str().unwrap_or_default());
                let url = url.parse().map_err(|_| AwsError::Malformed("the request to AWS STS"))?;
                self.ask_sts(Request::new(Method::GET, url)).await
            }
        }
    }

    async fn ask_sts(&self, request: Request) -> Result<Lease, AwsError> {
        let answer = send(request, None, &self.proxies).await?;
        let answer = String::from_utf8_lossy(&answer);
        lease("SessionToken", |name| xml_text(&answer, name)).ok_or(AwsError::Malformed("the response of AWS STS"))
    }
}

async fn ask_agent(url: &Uri, authorization: Option<&Secret>) -> Result<Lease, AwsError> {
    let mut request = Request::new(Method::GET, url.clone());
    if let Some(token) = authorization {
        let value = HeaderValue::from_str(token.reveal());
        let value = value.map_err(|_| AwsError::Malformed("the container's authorization token"))?;
        request.headers.insert(AUTHORIZATION, value);
    }
    agent_lease(&send_directly(request).await?)
}

/// Version 2 of the protocol: a session token, then the role's name, and then its credentials.
async fn ask_instance(service: &Uri) -> Result<Lease, AwsError> {
    let service = service.to_string();
    let request = |method, path: &str, header: &'static str, value: &[u8]| {
        let mut request = Request::new(
            method,
            built(&format!("{}/latest/{path}", service.trim_end_matches('/')))?,
        );
        let value = HeaderValue::from_bytes(value).map_err(|_| AwsError::Malformed("the instance's session token"))?;
        request.headers.insert(header, value);
        Ok::<_, AwsError>(request)
    };
    let token = send_directly(request(
        Method::PUT,
        "api/token",
        "x-aws-ec2-metadata-token-ttl-seconds",
        b"60",
    )?)
    .await?;
    let get = |role: &str| {
        request(
            Method::GET,
            &format!("meta-data/iam/security-credentials/{role}"),
            "x-aws-ec2-metadata-token",
            token.trim_ascii(),
        )
    };
    let role = send_directly(get("")?).await?;
    agent_lease(&send_directly(get(String::from_utf8_lossy(&role).trim())?).await?)
}

/// A proxy could not reach the agent, and must not see the credentials.
async fn send_directly(request: Request) -> Result<Vec<u8>, AwsError> {
    Ok(send(request, None, &Proxies::from_variables(&|_| None)).await?.to_vec())
}

fn agent_lease(answer: &[u8]) -> Result<Lease, AwsError> {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    let lease = lease("Token", |name| answer.get(name)?.as_str());
    lease.ok_or(AwsError::Malformed("the response of the credential agent"))
}

fn parameters(action: &str, role: &Role) -> Parameters {
    // Policies may name the default session of AWS's library.
    let session_name = role.session_name.as_deref().unwrap_or("aws-msk-iam-auth");
    let mut parameters = vec![
        ("Action", action.to_owned()),
        ("Version", "2011-06-15".to_owned()),
        ("RoleArn", role.arn.clone()),
        ("RoleSessionName", session_name.to_owned()),
    ];
    parameters.extend(role.external_id.clone().map(|id| ("ExternalId", id)));
    parameters
}

fn lease<'a>(token_field: &str, field: impl Fn(&str) -> Option<&'a str>) -> Option<Lease> {
    // The time is in UTC, and may have fractions of a second.
    let end = |text: &str| format!("{}Z", text.get(..19)?).parse::<DateTime>().ok();
    Some(Lease {
        credentials: Credentials {
            key_id: field("AccessKeyId")?.to_owned(),
            secret_key: Secret::new(field("SecretAccessKey")?),
            session_token: field(token_field).map(Secret::new),
        },
        ends_at: field("Expiration").and_then(end).map(|end| end.to_system_time()),
    })
}
