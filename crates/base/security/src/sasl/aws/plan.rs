//! Decides where the credentials come from, in the order of AWS's Java library. It reads files and variables only.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use klamm_http_client::Uri;
use klamm_text::providers::Host;

use super::{AwsError, Credentials, Options, Role};
use crate::Secret;
use crate::sasl::provider::Location;

/// Bounds a chain of `source_profile`, which may be a cycle.
const PROFILES_MAX: usize = 8;
const CONTAINER_URL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const INSTANCE_URL: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
const ECS_AGENT: Ipv4Addr = Ipv4Addr::new(169, 254, 170, 2);
const INSTANCE_SERVICE: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
/// The credential agents of EC2, ECS and EKS, which AWS's libraries also trust without TLS.
const AGENTS: [IpAddr; 5] = [
    IpAddr::V4(INSTANCE_SERVICE),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(ECS_AGENT),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
];

/// How to get credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    Known(Credentials),
    Container { url: Uri, authorization: Option<Secret> },
    Instance { service: Uri },
    WebIdentity { sts: Uri, role: Role, token: Secret },
    AssumeRole { sts: Uri, role: Role, caller: Box<Plan> },
}

pub(super) fn built(url: &str) -> Result<Uri, AwsError> {
    url.parse()
        .map_err(|_| AwsError::Malformed("the URL of the credential service"))
}

type Profile = BTreeMap<String, String>;

pub(super) struct Planner<'a> {
    pub options: &'a Options,
    pub host: &'a dyn Host,
}

impl Planner<'_> {
    pub fn plan(&self) -> Result<Plan, AwsError> {
        if let Some(name) = &self.options.profile {
            return self.of_named_profile(name, PROFILES_MAX);
        }
        let caller = match &self.options.credentials {
            Some(credentials) => Plan::Known(credentials.clone()),
            None => self.of_surroundings()?,
        };
        self.assuming(self.options.role.clone(), caller)
    }

    /// The region for a broker whose name does not tell it.
    pub fn region(&self) -> Option<String> {
        let of_profile = || self.profile(&self.profile_name()).remove("region");
        let named = self
            .variable("AWS_REGION")
            .or_else(|| self.variable("AWS_DEFAULT_REGION"));
        named.or_else(of_profile)
    }

    fn of_surroundings(&self) -> Result<Plan, AwsError> {
        if let Some(plan) = self.of_variables() {
            return Ok(plan);
        }
        if let (Some(file), Some(arn)) = (
            self.variable("AWS_WEB_IDENTITY_TOKEN_FILE"),
            self.variable("AWS_ROLE_ARN"),
        ) {
            let role = Role {
                arn,
                session_name: self.variable("AWS_ROLE_SESSION_NAME"),
                external_id: None,
            };
            return self.of_web_identity(role, &file);
        }
        // A profile that somebody has chosen must work: another source would log in as someone else.
        match self.of_named_profile(&self.profile_name(), PROFILES_MAX) {
            Err(AwsError::EmptyProfile(name)) if name == "default" => match self.of_container() {
                Err(AwsError::NoCredentials) if self.allows_instance() => self.of_instance(),
                plan => plan,
            },
            plan => plan,
        }
    }

    fn of_variables(&self) -> Option<Plan> {
        Some(Plan::Known(Credentials {
            key_id: self.variable("AWS_ACCESS_KEY_ID")?,
            secret_key: Secret::new(self.variable("AWS_SECRET_ACCESS_KEY")?),
            session_token: self.variable("AWS_SESSION_TOKEN").map(Secret::new),
        }))
    }

    fn of_named_profile(&self, name: &str, profiles_left: usize) -> Result<Plan, AwsError> {
        let profile = self.profile(name);
        let get = |key: &str| profile.get(key).cloned();
        let unsupported = |what| AwsError::UnsupportedProfile(name.to_owned(), what);
        let own_keys = || {
            if let (Some(key_id), Some(secret_key)) = (get("aws_access_key_id"), get("aws_secret_access_key")) {
                return Ok(Plan::Known(Credentials {
                    key_id,
                    secret_key: Secret::new(secret_key),
                    session_token: get("aws_session_token").map(Secret::new),
                }));
            }
            let mut others = ["credential_process", "sso_session", "sso_start_url"].into_iter();
            let other = others.find(|key| profile.contains_key(*key));
            Err(other.map_or_else(|| AwsError::EmptyProfile(name.to_owned()), unsupported))
        };
        let Some(arn) = get("role_arn") else { return own_keys() };
        let role = Role {
            arn,
            session_name: get("role_session_name"),
            external_id: get("external_id"),
        };
        if let Some(file) = get("web_identity_token_file") {
            return self.of_web_identity(role, &file);
        }
        let caller = match (get("source_profile"), get("credential_source").as_deref()) {
            (Some(source), _) if source == name => own_keys()?,
            (Some(_), _) if profiles_left == 0 => return Err(unsupported("a cycle of source_profile")),
            (Some(source), _) => self.of_named_profile(&source, profiles_left - 1)?,
            (None, Some("Environment")) => self.of_variables().ok_or(AwsError::NoCredentials)?,
            (None, Some("EcsContainer")) => self.of_container()?,
            (None, Some("Ec2InstanceMetadata")) => self.of_instance()?,
            (None, _) => return Err(unsupported("a role without source_profile or credential_source")),
        };
        self.assuming(Some(role), caller)
    }

    fn of_web_identity(&self, role: Role, file: &str) -> Result<Plan, AwsError> {
        let (sts, token) = (self.sts()?, self.token_in(file)?);
        Ok(Plan::WebIdentity { sts, role, token })
    }

    fn of_container(&self) -> Result<Plan, AwsError> {
        let url = match self.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            Some(path) => built(&format!("http://{ECS_AGENT}/{}", path.trim_start_matches('/')))?,
            None => self.url(CONTAINER_URL)?.ok_or(AwsError::NoCredentials)?,
        };
        let authorization = match self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => Some(self.token_in(&file)?),
            None => self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Secret::new),
        };
        Ok(Plan::Container { url, authorization })
    }

    /// A missing key must not turn into a login with the machine's role, so that role is used only on request.
    fn allows_instance(&self) -> bool {
        let disabled = self.variable("AWS_EC2_METADATA_DISABLED");
        disabled.map_or(self.variable(INSTANCE_URL).is_some(), |text| {
            text.eq_ignore_ascii_case("false")
        })
    }

    fn of_instance(&self) -> Result<Plan, AwsError> {
        let service = self
            .url(INSTANCE_URL)?
            .map_or_else(|| built(&format!("http://{INSTANCE_SERVICE}")), Ok)?;
        Ok(Plan::Instance { service })
    }

    fn assuming(&self, role: Option<Role>, caller: Plan) -> Result<Plan, AwsError> {
        let Some(role) = role else { return Ok(caller) };
        let (sts, caller) = (self.sts()?, Box::new(caller));
        Ok(Plan::AssumeRole { sts, role, caller })
    }

    fn sts(&self) -> Result<Uri, AwsError> {
        for variable in ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"] {
            if let Some(url) = self.url(variable)? {
                return Ok(url);
            }
        }
        let is_name = |region: &String| region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let region = self
            .options
            .sts_region
            .clone()
            .or_else(|| self.region())
            .filter(is_name);
        built(&match region.ok_or(AwsError::NoSts)?.as_str() {
            "aws-global" => "https://sts.amazonaws.com".to_owned(),
            region if region.starts_with("cn-") => format!("https://sts.{region}.amazonaws.com.cn"),
            region => format!("https://sts.{region}.amazonaws.com"),
        })
    }

    /// Credentials travel without TLS only on this machine or from a container's agent.
    fn url(&self, variable: &'static str) -> Result<Option<Uri>, AwsError> {
        let is_private = |url: &Uri| {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            let is_near = |address: IpAddr| address.is_loopback() || AGENTS.contains(&address);
            url.scheme_str() == Some("https") || host == "localhost" || host.parse().is_ok_and(is_near)
        };
        match self.variable(variable).map(|text| text.parse()) {
            None => Ok(None),
            Some(Ok(Location::Http(url))) if is_private(&url) => Ok(Some(url)),
            Some(_) => Err(AwsError::Url(variable)),
        }
    }

    fn token_in(&self, file: &str) -> Result<Secret, AwsError> {
        match self.host.read(file) {
            Ok(text) => Ok(Secret::new(text.trim())),
            Err(reason) => Err(AwsError::TokenFile(file.to_owned(), reason)),
        }
    }

    fn profile_name(&self) -> String {
        let chosen = self.options.profile.clone().or_else(|| self.variable("AWS_PROFILE"));
        chosen.unwrap_or_else(|| "default".to_owned())
    }

    /// The credentials file overrides the config file. Either may be missing.
    fn profile(&self, name: &str) -> Profile {
        let text = |variable, file| {
            let in_home = || Some(format!("{}/.aws/{file}", self.variable("HOME")?));
            let path = self.variable(variable).or_else(in_home);
            path.and_then(|path| self.host.read(&path).ok()).unwrap_or_default()
        };
        let mut profile = section(&text("AWS_CONFIG_FILE", "config"), name);
        profile.extend(section(&text("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name));
        profile
    }

    fn variable(&self, name: &str) -> Option<String> {
        let value = self.host.variable(name)?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    }
}

/// The settings under `[NAME]` or `[profile NAME]`.
fn section(text: &str, name: &str) -> Profile {
    let (mut profile, mut is_inside) = (Profile::new(), false);
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.trim().trim_start_matches("profile ").trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside) {
            let value = value.split(" #").next().and_then(|value| value.split(" ;").next());
            profile.insert(
                key.trim().to_ascii_lowercase(),
                value.unwrap_or_default().trim().to_owned(),
            );
        }
    }
    profile
}
