//! ManageMirror (20001), which only Klamm has. Descriptions come from the image, and changes go to the controller.
//! Everything that needs the source or the other brokers goes to the node's [`Mirrors`].

mod buckets;
mod response;

use std::sync::Arc;

use klamm_broker::backend::{BucketChoice, MirrorPreview, MirrorScope, MirrorStatus, Mirrors, RequestError};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::feature::SAFEGUARDS_LEVEL;
use klamm_metadata::mirror::{LINK_TEXT_BYTES_MAX, Link, PATTERN_BYTES_MAX};
use klamm_metadata_records::metadata::MirrorLink;
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::{AlterMirrorRequest, DeleteMirror, MirrorSettings};
use klamm_types::ErrorCode;
use klamm_wire::{ManageMirrorRequest, ManageMirrorResponse};
use tokio::time::{Instant, timeout_at};

pub(crate) use self::buckets::RESTORE;
use super::controller;
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};

const NAME_BYTES_MAX: usize = 249;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    List,
    Describe,
    Status,
    BrokerStatus,
    CheckConfig,
    DryRun,
    Create,
    Alter,
    Pause,
    Resume,
    Promote,
    Failover,
    Recopy,
    Delete,
    CheckTakeover,
    TakeOver,
    Relocate,
}

/// The content of a successful response.
enum Outcome {
    Done,
    List,
    Mirror(Arc<Link>, MirrorStatus),
    Preview(Box<MirrorPreview>),
}

/// A request that has passed its checks.
struct Call<'a> {
    client: &'a Client,
    asked: &'a ManageMirrorRequest<'a>,
    action: Action,
    /// Set if the request names a bucket.
    choice: Option<BucketChoice>,
    deadline: Instant,
}

pub(crate) async fn manage(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ManageMirrorRequest<'_> = request.decode(&body)?;
    // Boxed, so that this rare request does not enlarge the future of every other request.
    let outcome = Box::pin(async { Call::check(client, &asked)?.perform().await }).await;
    let image = client.image();
    let generations = response::generations(&image);
    request.answer(&match &outcome {
        Ok(Outcome::Done) => ManageMirrorResponse::default(),
        Ok(Outcome::List) => response::list(&image, &generations),
        Ok(Outcome::Mirror(link, status)) => response::mirror(&image, &generations, link, status),
        Ok(Outcome::Preview(preview)) => response::preview(preview),
        Err(error) => ManageMirrorResponse {
            error_code: error.code.code(),
            error_message: Some(response::text(&error.message)),
            ..Default::default()
        },
    })
}

impl Action {
    pub fn from_wire(number: i8) -> Option<Action> {
        Some(match number {
            0 => Action::List,
            1 => Action::Describe,
            2 => Action::Status,
            3 => Action::BrokerStatus,
            4 => Action::CheckConfig,
            5 => Action::DryRun,
            6 => Action::Create,
            7 => Action::Alter,
            8 => Action::Pause,
            9 => Action::Resume,
            10 => Action::Promote,
            11 => Action::Failover,
            12 => Action::Recopy,
            13 => Action::Delete,
            14 => Action::CheckTakeover,
            15 => Action::TakeOver,
            16 => Action::Relocate,
            _ => return None,
        })
    }

    /// A dry run needs ALTER too, because it makes the broker read a file and send its credentials to an address.
    fn operation(self) -> Operation {
        match self {
            Action::List | Action::Describe | Action::Status | Action::BrokerStatus => Operation::Describe,
            _ => Operation::Alter,
        }
    }
}

impl<'a> Call<'a> {
    fn check(client: &'a Client, asked: &'a ManageMirrorRequest<'a>) -> Result<Call<'a>, RequestError> {
        let invalid = |message| error(ErrorCode::InvalidRequest, message);
        let action = Action::from_wire(asked.action);
        let action = action.ok_or_else(|| invalid(format!("The action {} is unknown.", asked.action)))?;
        if !buckets::watches_own_restore(client, asked, action) {
            client.access().check(action.operation(), Resource::Cluster)?;
        }
        if asked.rate < -1 {
            return Err(invalid(format!("The rate {} is negative.", asked.rate)));
        }
        for (what, text, max) in [
            ("mirror's name", asked.name, NAME_BYTES_MAX),
            ("restored topic's name", asked.restored_topic, NAME_BYTES_MAX),
            ("new name", asked.new_name, NAME_BYTES_MAX),
            (
                "list of bootstrap servers",
                asked.bootstrap_servers,
                LINK_TEXT_BYTES_MAX,
            ),
            ("path of the config file", asked.config_path, LINK_TEXT_BYTES_MAX),
            ("topic pattern", asked.topics.unwrap_or_default(), PATTERN_BYTES_MAX),
            (
                "exclude pattern",
                asked.excluded_topics.unwrap_or_default(),
                PATTERN_BYTES_MAX,
            ),
        ] {
            if text.len() > max {
                return Err(invalid(format!("The {what} is longer than {max} bytes.")));
            }
        }
        // The controller may be too old to know the request.
        if let Some(reason) = client.image().lacks_mirroring().filter(|_| action != Action::List) {
            return Err(error(ErrorCode::UnsupportedVersion, reason));
        }
        check_options(&client.image(), asked, action)?;
        let choice = buckets::check(client, &client.image(), asked, action)?;
        let deadline = Instant::now() + controller::timeout(asked.timeout_ms)?;
        Ok(Call {
            client,
            asked,
            action,
            choice,
            deadline,
        })
    }

    async fn perform(&self) -> Result<Outcome, RequestError> {
        let topics = self.asked.topics.map(str::to_owned);
        let change = match self.action {
            Action::List => return Ok(Outcome::List),
            Action::Describe => return self.describe(),
            Action::Status => return self.status(MirrorScope::AllBrokers).await,
            Action::BrokerStatus => return self.status(MirrorScope::ThisBroker).await,
            Action::CheckConfig => {
                self.check_config(&self.new_link(), MirrorScope::ThisBroker).await?;
                return Ok(Outcome::Done);
            }
            Action::DryRun => {
                let link = self.checked_link().await?;
                let mut preview = self.wait_for("the source", self.mirrors()?.dry_run(&link)).await??;
                self.warn_of_open_access(&mut preview);
                return Ok(Outcome::Preview(Box::new(preview)));
            }
            Action::CheckTakeover | Action::TakeOver => return self.take_over().await,
            Action::Relocate => return self.relocate().await,
            Action::Create if self.asked.source_kind == RESTORE => {
                match self.begin_restore(self.choice.unwrap_or_default()).await? {
                    Some(change) => change,
                    None => return self.describe(),
                }
            }
            Action::Create => Change::Create(Box::new(self.checked_link().await?.to_message())),
            Action::Alter => match self.asked.excluded_topics {
                Some(pattern) => Change::Exclude(pattern.to_owned()),
                None => Change::Alter(MirrorSettings {
                    rate: self.asked.rate.try_into().ok(),
                    topic_pattern: topics,
                }),
            },
            Action::Pause => Change::SetPaused(true),
            Action::Resume => Change::SetPaused(false),
            Action::Promote if self.asked.accept_omissions => {
                Change::PromoteAcceptingOmissions(topics.unwrap_or_default())
            }
            Action::Promote => Change::Promote(topics.unwrap_or_default()),
            Action::Failover => Change::Failover(topics.unwrap_or_default()),
            Action::Recopy => Change::Recopy(topics.unwrap_or_default()),
            Action::Delete => Change::Delete(DeleteMirror {}),
        };
        self.submit(self.request(change)).await?;
        match self.action {
            Action::Delete => Ok(Outcome::Done),
            _ => self.describe(),
        }
    }

    fn describe(&self) -> Result<Outcome, RequestError> {
        Ok(Outcome::Mirror(self.link()?, MirrorStatus::default()))
    }

    async fn status(&self, scope: MirrorScope) -> Result<Outcome, RequestError> {
        let link = self.link()?;
        let status = self
            .wait_for("the status", self.mirrors()?.status(&link, scope))
            .await?;
        Ok(Outcome::Mirror(link, status))
    }

    /// The controller validates the link before any broker reads the file or contacts the source.
    async fn checked_link(&self) -> Result<Link, RequestError> {
        if let Some(choice) = self.choice {
            return self.checked_bucket_link(choice).await;
        }
        let mut link = self.new_link();
        self.try_create(&link).await?;
        self.check_config(&link, MirrorScope::AllBrokers).await?;
        let cluster_id = self
            .wait_for("the source", self.mirrors()?.check_source(&link))
            .await??;
        link.source_cluster_id = cluster_id;
        Ok(link)
    }

    async fn try_create(&self, link: &Link) -> Result<(), RequestError> {
        let mut trial = self.request(Change::Create(Box::new(link.to_message())));
        trial.validate_only = true;
        self.submit(trial).await
    }

    async fn check_config(&self, link: &Link, scope: MirrorScope) -> Result<(), RequestError> {
        self.wait_for(
            "the check of the config file",
            self.mirrors()?.check_config(link, scope),
        )
        .await?
    }

    fn new_link(&self) -> Link {
        Link::from_message(&MirrorLink {
            name: self.asked.name.to_owned(),
            id: rand::random(),
            bootstrap_servers: self.asked.bootstrap_servers.to_owned(),
            config_path: self.asked.config_path.to_owned(),
            topic_pattern: self.asked.topics.unwrap_or_default().to_owned(),
            exclude_pattern: self.asked.excluded_topics.unwrap_or_default().to_owned(),
            copy_acls: self.asked.copy_acls,
            rate: self.asked.rate.try_into().unwrap_or(0),
            bucket: self.new_bucket(),
            ..MirrorLink::default()
        })
    }

    fn link(&self) -> Result<Arc<Link>, RequestError> {
        let name = self.asked.name;
        let link = self.client.image().mirror_link(name).cloned();
        link.ok_or_else(|| error(ErrorCode::ResourceNotFound, format!("There is no mirror '{name}'.")))
    }

    fn mirrors(&self) -> Result<Arc<dyn Mirrors>, RequestError> {
        let absent = || {
            error(
                ErrorCode::BrokerNotAvailable,
                "The broker is starting or stopping.".to_owned(),
            )
        };
        self.client.mirrors().ok_or_else(absent)
    }

    fn request(&self, change: Change) -> AlterMirrorRequest {
        AlterMirrorRequest {
            name: self.asked.name.to_owned(),
            change: Some(change),
            ..AlterMirrorRequest::default()
        }
    }

    async fn submit(&self, request: AlterMirrorRequest) -> Result<(), RequestError> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let reply = controller::submit(self.client, request, left).await?;
        if reply.error_code == 0 {
            return Ok(());
        }
        let code = i16::try_from(reply.error_code).ok().and_then(ErrorCode::from_code);
        Err(error(
            code.unwrap_or(ErrorCode::UnknownServerError),
            reply.error_message,
        ))
    }

    async fn wait_for<T>(&self, what: &str, work: impl Future<Output = T>) -> Result<T, RequestError> {
        timeout_at(self.deadline, work).await.map_err(|_| {
            let message = format!("The request timed out while waiting for {what}. Nothing was changed.");
            error(ErrorCode::RequestTimedOut, message)
        })
    }
}

/// Refuses an exclusion or a consent that this broker or an older controller would ignore.
fn check_options(image: &Image, asked: &ManageMirrorRequest<'_>, action: Action) -> Result<(), RequestError> {
    let takes_exclusion = match action {
        Action::Create | Action::DryRun | Action::CheckConfig => true,
        Action::Alter => asked.topics.is_none() && asked.rate == -1,
        _ => false,
    };
    if asked.excluded_topics.is_some() && !takes_exclusion {
        let message = "An exclude pattern belongs to a new mirror, or to an alter request without other changes.";
        return Err(error(ErrorCode::InvalidRequest, message.to_owned()));
    }
    let lacking = match asked.excluded_topics {
        Some(_) => image.lacks_level(SAFEGUARDS_LEVEL, "exclusions"),
        None if asked.accept_omissions => image.lacks_level(SAFEGUARDS_LEVEL, "promotions with omissions"),
        None => None,
    };
    lacking.map_or(Ok(()), |reason| Err(error(ErrorCode::UnsupportedVersion, reason)))
}

fn error(code: ErrorCode, message: String) -> RequestError {
    RequestError { code, message }
}
