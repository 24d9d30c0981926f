//! Reads the source's topics and settings, and has the controller create or change the local topics.

use std::collections::BTreeMap;

use klamm_client::Cluster;
use klamm_metadata::Image;
use klamm_metadata::feature::SAFEGUARDS_LEVEL;
use klamm_metadata::mirror::Link;
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{NewMirrorTopic, UpdateMirrorRequest};
use klamm_mirroring::omission::{Kind, Omission};
use klamm_mirroring::presence::{Absences, Presence};
use klamm_mirroring::settings::{self, SourceSetting};
use klamm_mirroring::topics::{self, Discovery, Listed};
use klamm_types::{ErrorCode, Moment};
use klamm_wire::DescribeConfigsRequest;
use klamm_wire::describe_configs_request::DescribeConfigsResource;

use super::cluster::Peer;
use super::error::{Error, accepted, code_of};
use super::task::{SyncContext, TOPICS_PER_REQUEST, step, update};

/// Kafka's numbers for the resource type and for the source of an override.
const TOPIC: i8 = 2;
const TOPIC_OVERRIDE: i8 = 1;

/// The topics to mirror, with their settings.
pub(super) struct Survey {
    pub topics: Vec<(Listed, BTreeMap<String, String>)>,
    /// All settings of these topics, including those that are not copied.
    pub settings: BTreeMap<String, Vec<SourceSetting>>,
    pub omitted: Vec<Omission>,
}

pub(super) async fn survey(source: &Peer, cluster: &Cluster, image: &Image, link: &Link) -> Result<Survey, Error> {
    let listed = source.ask(source.client.admin().list_topics()).await?;
    let listed = listed.into_iter().filter(|topic| !topic.internal).map(|topic| Listed {
        name: topic.name,
        id: topic.id,
        partitions: topic.partitions,
    });
    let Discovery { selected, mut omitted } = topics::discover(image, link, listed.collect());
    let (mut topics, mut all_settings) = (Vec::new(), BTreeMap::new());
    for chunk in selected.chunks(TOPICS_PER_REQUEST) {
        let mut described = read_settings(source, cluster, chunk).await?;
        for topic in chunk {
            let name = &topic.name;
            match described
                .remove(name)
                .unwrap_or(Err(ErrorCode::UnknownTopicOrPartition))
            {
                Ok(described) => {
                    let selection = settings::select(&described)
                        .within_level(image)
                        .with_tier(&described, image, name);
                    for (setting, reason) in selection.omitted {
                        omitted.push(Kind::Setting.omit(format!("{setting} of {name}"), reason));
                    }
                    topics.push((topic.clone(), selection.copied));
                    all_settings.insert(name.clone(), described);
                }
                // The topic is not created without its settings, because the local defaults could delete its records.
                Err(ErrorCode::TopicAuthorizationFailed) => {
                    omitted.push(Kind::Topic.missing(name, "the source's user needs DESCRIBE_CONFIGS on the topic"));
                }
                Err(code) => return Err(source.refused(format!("the settings of {name}"), code)),
            }
        }
    }
    Ok(Survey {
        topics,
        settings: all_settings,
        omitted,
    })
}

/// Fails if the controller refuses a topic, so that a promotion leaves no topic behind. Other topics are still handled.
pub(super) async fn follow(
    context: &SyncContext,
    cluster: &Cluster,
    (absences, now): (&mut Absences, Moment),
    omitted: &mut Vec<Omission>,
) -> Result<(), Error> {
    follow_deletions(context, absences, now, omitted).await?;
    let image = context.port.image();
    let survey = survey(&context.source, cluster, &image, &context.link).await?;
    omitted.extend(survey.omitted);
    let mut changes = Vec::new();
    for (topic, settings) in survey.topics {
        changes.extend(topics::change(&image, &topic, settings).map(|change| (topic.name, change)));
    }
    // The reply lists new topics before steps.
    changes.sort_by_key(|(name, _)| image.mirrored_topic_by_name(name).is_some());
    let (mut names, mut example) = (Vec::new(), None);
    for chunk in changes.chunks(TOPICS_PER_REQUEST) {
        let mut request = UpdateMirrorRequest::default();
        for (name, source) in chunk.iter().cloned() {
            match image.mirrored_topic_by_name(&name) {
                Some(topic) => request
                    .steps
                    .push(step((topic.id, topic.revision), Step::Follow(source))),
                None => request.new_topics.push(NewMirrorTopic {
                    name,
                    source: Some(source),
                    ..NewMirrorTopic::default()
                }),
            }
        }
        let results = update(&context.port, &context.link, request).await?;
        for ((name, _), result) in chunk.iter().zip(results) {
            if let Err(refusal) = accepted(result.error_code, result.error_message) {
                omitted.push(Kind::Topic.missing(name, &refusal.message));
                // A name conflict is only reported, like the conflicts that the survey finds.
                if !matches!(
                    refusal.code,
                    ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException
                ) {
                    names.push(name.clone());
                    example = Some(format!("{name}: {}", refusal.message));
                }
            }
        }
    }
    example.map_or(Ok(()), |example| Err(Error::TopicsRefused { names, example }))
}

/// Asks for the topics by name, because only such an answer tells a deleted topic from a hidden one.
async fn follow_deletions(
    context: &SyncContext,
    absences: &mut Absences,
    now: Moment,
    omitted: &mut Vec<Omission>,
) -> Result<(), Error> {
    let image = context.port.image();
    let topics = image.topics_of_mirror(&context.link.name);
    let topics = Vec::from_iter(topics.filter(|topic| topic.follows_source() && !topic.excluded));
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.to_string()));
    let cluster = context.source.checked_metadata(&context.link, &names).await?;
    let mut seen = Vec::new();
    for topic in topics {
        let presence = match cluster.topics.get(&*topic.name).map(|theirs| (theirs.error, theirs.id)) {
            Some((None, id)) => Presence::Present(id),
            Some((Some(ErrorCode::UnknownTopicOrPartition), _)) => Presence::Absent,
            Some((Some(ErrorCode::TopicAuthorizationFailed), _)) if !topic.source_deleted => {
                let reason = "the source's user needs DESCRIBE on the topic; if the topic was deleted, exclude it";
                omitted.push(Kind::Topic.missing(&*topic.name, reason));
                Presence::Hidden
            }
            _ => Presence::Hidden,
        };
        seen.push((&**topic, presence));
    }
    let changes = absences.observe(now, &seen);
    if image.metadata_level() < SAFEGUARDS_LEVEL {
        let reason = "the source has deleted the topic; delete its copy, or run `klamm cluster upgrade`";
        omitted.extend(changes.iter().map(|(topic, _)| Kind::Topic.warn(&*topic.name, reason)));
        return Ok(());
    }
    for chunk in changes.chunks(TOPICS_PER_REQUEST) {
        let mut request = UpdateMirrorRequest::default();
        for (topic, change) in chunk {
            let exists = *change != Step::SetSourceDeleted(true);
            tracing::info!(
                mirror = topic.link,
                topic = &*topic.name,
                exists,
                "a source topic has gone or reappeared"
            );
            request.steps.push(step((topic.id, topic.revision), change.clone()));
        }
        // The next sync repeats a step that is refused as outdated.
        update(&context.port, &context.link, request).await?;
    }
    Ok(())
}

async fn read_settings(
    source: &Peer,
    cluster: &Cluster,
    topics: &[Listed],
) -> Result<BTreeMap<String, Result<Vec<SourceSetting>, ErrorCode>>, Error> {
    let resources = topics.iter().map(|topic| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: &topic.name,
        configuration_keys: None,
    });
    let request = DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    };
    let reply = source.call_any(cluster, &request).await?;
    let response = reply
        .read::<DescribeConfigsRequest<'_>>()
        .map_err(|error| source.failed(error))?;
    let mut described = BTreeMap::new();
    for result in response.results {
        let settings = result.configs.iter().filter_map(|setting| {
            Some(SourceSetting {
                name: setting.name.to_owned(),
                value: setting.value?.to_owned(),
                is_override: setting.config_source == TOPIC_OVERRIDE,
            })
        });
        let settings = match code_of(result.error_code) {
            ErrorCode::None => Ok(settings.collect()),
            code => Err(code),
        };
        described.insert(result.resource_name.to_owned(), settings);
    }
    Ok(described)
}
