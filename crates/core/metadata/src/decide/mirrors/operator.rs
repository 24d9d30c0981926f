//! An operator's changes to a link. Each change is checked completely before its first record is written.

use std::sync::Arc;

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{MirrorExclusion, MirrorLink, MirrorTopic, RemoveMirrorLink, RemoveTopic};
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::{AlterMirrorReply, AlterMirrorRequest, MirrorSettings};
use klamm_types::{ErrorCode, counted, validate_topic_name};

use super::{close_finished, edit_link, fence_copying, find_link, invalid, next_phase, pause, topics_of};
use crate::decide::overlay::{Overlay, Refusal, error_fields};
use crate::decide::topics::check_deletable;
use crate::image::Image;
use crate::mirror::{LINK_TEXT_BYTES_MAX, LINKS_MAX, Link, MirroredTopic, Phase, State, TopicPattern};

pub(in crate::decide) fn alter(overlay: &mut Overlay, request: &AlterMirrorRequest) -> AlterMirrorReply {
    let mut trial = request.validate_only.then(|| overlay.clone());
    let overlay = trial.as_mut().unwrap_or(overlay);
    let (error_code, error_message) = error_fields(&change(overlay, request));
    close_finished(overlay);
    AlterMirrorReply {
        error_code,
        error_message,
    }
}

fn change(overlay: &mut Overlay, request: &AlterMirrorRequest) -> Result<(), Refusal> {
    if let Some(reason) = overlay.image().lacks_mirroring() {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, reason));
    }
    if validate_topic_name(&request.name).is_err() {
        return Err(invalid(
            "A mirror's name must consist of 1 to 249 ASCII letters, digits, '.', '_' and '-'.",
        ));
    }
    let link = find_link(overlay.image(), &request.name);
    match request
        .change
        .as_ref()
        .ok_or_else(|| invalid("The change is unknown."))?
    {
        Change::Create(asked) => create(overlay, &request.name, asked)?,
        Change::Alter(settings) => alter_settings(overlay, &*link?, settings)?,
        Change::SetPaused(true) => pause(overlay, &link?.name, "The mirror was paused."),
        Change::SetPaused(false) => edit_link(overlay, &link?.name, |link| link.paused = false),
        Change::Promote(topics) => promote(overlay, &*link?, topics)?,
        Change::Failover(topics) => fail_over(overlay, &*link?, topics)?,
        Change::Recopy(topic) => {
            let link = link?;
            if !(request.again && needs_no_recopy(overlay.image(), &link, topic)) {
                recopy(overlay, &link, topic)?;
            }
        }
        Change::Delete(_) if request.again && link.is_err() => {}
        Change::Delete(_) => delete(overlay, &link?.name)?,
    }
    Ok(())
}

fn create(overlay: &mut Overlay, name: &str, asked: &MirrorLink) -> Result<(), Refusal> {
    let image = overlay.image();
    match image.mirror_link(name) {
        // The same request was carried out before, but its reply was lost.
        Some(link) if link.id == asked.id => return Ok(()),
        Some(_) => {
            return Err(Refusal::new(
                ErrorCode::DuplicateResource,
                format!("The mirror '{name}' already exists."),
            ));
        }
        None => {}
    }
    for (what, text) in [
        ("list of bootstrap servers", &asked.bootstrap_servers),
        ("path of the config file", &asked.config_path),
        ("source's cluster id", &asked.source_cluster_id),
    ] {
        if text.len() > LINK_TEXT_BYTES_MAX || text.contains(char::is_control) {
            return Err(invalid(format!(
                "The {what} is longer than {LINK_TEXT_BYTES_MAX} bytes or contains a control character."
            )));
        }
    }
    if asked.bootstrap_servers.trim().is_empty() {
        return Err(invalid("The source's bootstrap servers are missing."));
    }
    pattern(&asked.topic_pattern)?;
    if image.mirror_links().len() >= LINKS_MAX {
        return Err(not_allowed(format!("A cluster can have at most {LINKS_MAX} mirrors.")));
    }
    overlay.write(Record::MirrorLink(MirrorLink {
        name: name.to_owned(),
        created_at_ms: overlay.now().0,
        paused: false,
        closing: false,
        closed: false,
        ..asked.clone()
    }));
    Ok(())
}

/// A new pattern only affects which topics the link adds.
fn alter_settings(overlay: &mut Overlay, link: &Link, settings: &MirrorSettings) -> Result<(), Refusal> {
    if let Some(text) = &settings.topic_pattern {
        pattern(text)?;
        check_open(link)?;
        edit_link(overlay, &link.name, |link| link.topic_pattern.clone_from(text));
    }
    if let Some(rate) = settings.rate {
        edit_link(overlay, &link.name, |link| link.rate = rate);
    }
    Ok(())
}

fn promote(overlay: &mut Overlay, link: &Link, selection: &str) -> Result<(), Refusal> {
    let mut topics = select(overlay.image(), link, selection)?;
    topics.retain(|topic| topic.phase == Phase::Copying);
    let name = &link.name;
    for topic in &topics {
        if let Some(cause) = topic.failure() {
            return Err(not_allowed(format!(
                "The topic '{0}' has failed ({cause}). `klamm mirror recopy {name} {0}` copies it again, and `klamm \
                 mirror failover` makes it writable as it is.",
                topic.name
            )));
        }
        if link.paused {
            return Err(not_allowed(format!(
                "The mirror is paused. First run `klamm mirror resume {name}`."
            )));
        }
    }
    for topic in &topics {
        overlay.write(Record::MirrorTopic(next_phase(overlay, topic, Phase::Promoting)));
    }
    close_if_whole(overlay, link, selection);
    Ok(())
}

fn fail_over(overlay: &mut Overlay, link: &Link, selection: &str) -> Result<(), Refusal> {
    let topics = select(overlay.image(), link, selection)?;
    for topic in topics.iter().filter(|topic| topic.follows_source()) {
        overlay.write(Record::MirrorTopic(MirrorTopic {
            failed_over: true,
            ..next_phase(overlay, topic, Phase::Sealing)
        }));
        fence_copying(overlay, topic.id);
    }
    close_if_whole(overlay, link, selection);
    Ok(())
}

fn close_if_whole(overlay: &mut Overlay, link: &Link, selection: &str) {
    if selection.is_empty() && !link.closed {
        edit_link(overlay, &link.name, |link| link.closing = true);
    }
}

/// Deletes the failed topic, or forgets that the topic was deleted. The link's task then creates it like any new topic.
fn recopy(overlay: &mut Overlay, link: &Link, name: &str) -> Result<(), Refusal> {
    check_open(link)?;
    if !link.pattern.matches(name) {
        return Err(not_allowed(format!("The mirror's pattern does not match '{name}'.")));
    }
    let image = overlay.image();
    if link.excluded.contains(name) && image.topic_by_name(name).is_none() {
        overlay.write(Record::MirrorExclusion(MirrorExclusion {
            link: link.name.clone(),
            topic: name.to_owned(),
            excluded: false,
        }));
        return Ok(());
    }
    let Some(topic) = image
        .mirrored_topic_by_name(name)
        .filter(|topic| topic.link == link.name)
    else {
        let text = format!("The mirror '{}' has no topic '{name}'.", link.name);
        return Err(Refusal::new(ErrorCode::ResourceNotFound, text));
    };
    if image.mirror_state(topic.id) != Some(State::Failed) {
        return Err(not_allowed(format!(
            "Only a failed or deleted topic can be copied again, and '{name}' is neither."
        )));
    }
    check_deletable(image, name)?;
    let topic_id = id_bytes(topic.id.as_bytes());
    overlay.write(Record::RemoveTopic(RemoveTopic { topic_id }));
    Ok(())
}

/// Whether the topic is as a recopy leaves it: about to be created, or copying.
fn needs_no_recopy(image: &Image, link: &Link, name: &str) -> bool {
    let topic = image.topic_by_name(name);
    link.wants(name) && topic.is_none_or(|topic| image.mirror_state(topic.id) == Some(State::Copying))
}

/// A topic must not become writable without a seal, so the link has to outlive its unpromoted topics.
fn delete(overlay: &mut Overlay, name: &str) -> Result<(), Refusal> {
    let mut topics = topics_of(overlay.image(), name);
    topics.retain(|topic| topic.phase != Phase::Promoted);
    if let Some(first) = topics.iter().map(|topic| &topic.name).min() {
        return Err(not_allowed(format!(
            "The mirror '{name}' still has {}, such as '{first}'. Delete its topics, or keep them with \
             `klamm mirror promote {name}` or `klamm mirror failover {name}`.",
            counted(topics.len(), "read-only topic")
        )));
    }
    overlay.write(Record::RemoveMirrorLink(RemoveMirrorLink { name: name.to_owned() }));
    Ok(())
}

fn select(image: &Image, link: &Link, selection: &str) -> Result<Vec<Arc<MirroredTopic>>, Refusal> {
    let pattern = pattern(selection)?;
    let mut topics = topics_of(image, &link.name);
    topics.retain(|topic| pattern.matches(&topic.name));
    if topics.is_empty() {
        let text = match selection {
            "" => format!("The mirror '{}' has no topics.", link.name),
            _ => format!("No topic of the mirror '{}' matches '{selection}'.", link.name),
        };
        return Err(Refusal::new(ErrorCode::ResourceNotFound, text));
    }
    Ok(topics)
}

fn check_open(link: &Link) -> Result<(), Refusal> {
    if link.closed {
        return Err(not_allowed(format!(
            "The mirror '{}' was promoted and accepts no new topics. Create another mirror.",
            link.name
        )));
    }
    Ok(())
}

fn pattern(text: &str) -> Result<TopicPattern, Refusal> {
    TopicPattern::new(text).map_err(|error| Refusal::new(ErrorCode::InvalidRegularExpression, error.to_string()))
}

fn not_allowed(text: String) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, text)
}
