//! An operator's changes to a link. Each change is checked completely before its first record is written.

use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{MirrorExclusion, MirrorLink, MirrorTopic, RemoveMirrorLink};
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::{AlterMirrorReply, AlterMirrorRequest, MirrorSettings};
use klamm_types::{ErrorCode, counted, validate_topic_name};

use super::{
    PAUSED, buckets, close_finished, edit_link, fence_copying, find_link, invalid, next_phase, pause, require_level,
    resume, rules, set_left_out, topics_of,
};
use crate::decide::overlay::{Overlay, Refusal, error_fields};
use crate::decide::tiers::remove_topic;
use crate::decide::topics::check_deletable;
use crate::image::Image;
use crate::mirror::{LINK_TEXT_BYTES_MAX, LINKS_MAX, Link, MirroredTopic, Phase, Selection, State, TopicPattern};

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
    let change = request.change.as_ref();
    let change = change.ok_or_else(|| invalid("The change is unknown."))?;
    if validate_topic_name(&request.name).is_err() && !matches!(change, Change::TakeOver(_)) {
        return Err(invalid(
            "A mirror's name must consist of 1 to 249 ASCII letters, digits, '.', '_' and '-'.",
        ));
    }
    let link = find_link(overlay.image(), &request.name);
    match change {
        Change::TakeOver(origins) => buckets::take_over(overlay, origins)?,
        Change::AcceptOmissions(asked) => buckets::accept_omissions(overlay, &*link?, &asked.kinds)?,
        Change::Create(asked) => create(overlay, &request.name, asked)?,
        Change::Alter(settings) => alter_settings(overlay, &*link?, settings)?,
        Change::SetPaused(true) => pause(overlay, &link?.name, PAUSED),
        Change::SetPaused(false) => resume(overlay, &link?.name),
        Change::Exclude(text) => set_exclusion(overlay, &*link?, text)?,
        Change::Promote(topics) => promote(overlay, &*link?, topics, false)?,
        Change::PromoteAcceptingOmissions(topics) => {
            require_level(overlay.image(), "promotions with omissions")?;
            promote(overlay, &*link?, topics, true)?;
        }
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
    check_storable(image, &asked.topic_pattern)?;
    if !asked.exclude_pattern.is_empty() {
        require_level(image, "exclusions")?;
        pattern(&asked.exclude_pattern)?;
    }
    buckets::check_new_link(image, asked)?;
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
        check_storable(overlay.image(), text)?;
        check_open(link)?;
        buckets::check_not_restoring(link)?;
        edit_link(overlay, &link.name, |link| link.topic_pattern.clone_from(text));
    }
    if let Some(rate) = settings.rate {
        edit_link(overlay, &link.name, |link| link.rate = rate);
    }
    Ok(())
}

/// Unlike a new topic pattern, an exclusion also stops the topics that are being copied.
fn set_exclusion(overlay: &mut Overlay, link: &Link, text: &str) -> Result<(), Refusal> {
    require_level(overlay.image(), "exclusions")?;
    let exclusion = pattern(text)?;
    check_open(link)?;
    buckets::check_not_restoring(link)?;
    edit_link(overlay, &link.name, |link| text.clone_into(&mut link.exclude_pattern));
    for topic in topics_of(overlay.image(), &link.name) {
        set_left_out(overlay, &topic, topic.source_deleted, exclusion.excludes(&topic.name));
    }
    Ok(())
}

/// Topics that have failed or are left out stay read-only, and don't hold up the others.
fn promote(overlay: &mut Overlay, link: &Link, selection: &str, accepts_omissions: bool) -> Result<(), Refusal> {
    buckets::check_not_restoring(link)?;
    let mut topics = select(overlay.image(), link, selection)?;
    let obstacles: Option<Vec<String>> = topics.iter().map(|topic| why_unpromotable(topic)).collect();
    if let Some(first) = obstacles.and_then(|obstacles| obstacles.into_iter().next()) {
        return Err(not_allowed(first));
    }
    topics.retain(|topic| topic.follows_source() && why_unpromotable(topic).is_none());
    if link.paused && !topics.is_empty() {
        return Err(not_allowed(format!(
            "The mirror is paused. First run `klamm mirror resume {}`.",
            link.name
        )));
    }
    for topic in &topics {
        if topic.phase == Phase::Copying || topic.accepts_omissions != accepts_omissions {
            overlay.write(Record::MirrorTopic(MirrorTopic {
                accepts_omissions,
                ..next_phase(overlay, topic, Phase::Promoting)
            }));
        }
    }
    close_if_whole(overlay, link, selection);
    Ok(())
}

fn why_unpromotable(topic: &MirroredTopic) -> Option<String> {
    let MirroredTopic { name, link, .. } = topic;
    if topic.is_left_out() {
        return Some(explain_left_out(topic));
    }
    let cause = topic.failure().filter(|_| topic.follows_source())?;
    Some(format!(
        "The topic '{name}' has failed ({cause}). `klamm mirror recopy {link} {name}` copies it again, and `klamm \
         mirror failover` makes it writable as it is."
    ))
}

fn explain_left_out(topic: &MirroredTopic) -> String {
    let MirroredTopic { name, link, .. } = topic;
    let state = if topic.excluded {
        "is excluded"
    } else {
        "was deleted at the source"
    };
    format!(
        "The topic '{name}' {state}. Delete its copy with `klamm topic delete {name}`, or make it writable with \
         `klamm mirror failover {link} --topics {name}`."
    )
}

/// A topic that is left out becomes writable only if a pattern asks for it.
fn fail_over(overlay: &mut Overlay, link: &Link, selection: &str) -> Result<(), Refusal> {
    buckets::check_not_restoring(link)?;
    let mut topics = select(overlay.image(), link, selection)?;
    if selection.is_empty() {
        if let Some(first) = topics
            .first()
            .filter(|_| topics.iter().all(|topic| topic.is_left_out()))
        {
            return Err(not_allowed(explain_left_out(first)));
        }
        topics.retain(|topic| !topic.is_left_out());
    }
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
    let unwanted = match link.selection(name) {
        Selection::Selected => None,
        Selection::Unmatched | Selection::Internal => Some(format!("The mirror's pattern does not match '{name}'.")),
        Selection::Excluded => Some(format!("The mirror excludes '{name}'.")),
        Selection::Vendor(vendor) => Some(format!(
            "The topic '{name}' is internal to {vendor}. First add its full name to the mirror's pattern."
        )),
    };
    if let Some(text) = unwanted {
        return Err(not_allowed(text));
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
    if topic.is_left_out() {
        return Err(not_allowed(explain_left_out(topic)));
    }
    if image.mirror_state(topic.id) != Some(State::Failed) {
        return Err(not_allowed(format!(
            "Only a failed or deleted topic can be copied again, and '{name}' is neither."
        )));
    }
    check_deletable(image, name)?;
    let topic = Arc::clone(topic);
    rules::revoke_on_topic(overlay, &topic);
    remove_topic(overlay, topic.id);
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
    let has_no_topics = topics.is_empty();
    topics.retain(|topic| topic.phase != Phase::Promoted);
    if let Some(left_out) = topics.iter().find(|topic| topic.is_left_out()) {
        let advice = explain_left_out(left_out);
        return Err(not_allowed(format!(
            "The mirror '{name}' still has a read-only topic. {advice}"
        )));
    }
    if let Some(first) = topics.iter().map(|topic| &topic.name).min() {
        buckets::check_not_restoring(&*find_link(overlay.image(), name)?)?;
        return Err(not_allowed(format!(
            "The mirror '{name}' still has {}, such as '{first}'. Delete its topics, or keep them with \
             `klamm mirror promote {name}` or `klamm mirror failover {name}`.",
            counted(topics.len(), "read-only topic")
        )));
    }
    // The ACLs of promoted topics and their groups stay.
    if has_no_topics {
        rules::revoke_all(overlay, name);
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

/// An older node would find no topic with a pattern that it can't read.
fn check_storable(image: &Image, text: &str) -> Result<(), Refusal> {
    if pattern(text)?.needs_java_syntax() {
        require_level(image, "patterns with look-ahead, look-behind or quoting")
    } else {
        Ok(())
    }
}

fn pattern(text: &str) -> Result<TopicPattern, Refusal> {
    TopicPattern::new(text).map_err(|error| Refusal::new(ErrorCode::InvalidRegularExpression, error.to_string()))
}

fn not_allowed(text: String) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, text)
}
