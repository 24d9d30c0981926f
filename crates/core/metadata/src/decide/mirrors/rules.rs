//! The ACLs that links copy. A link removes only the ACLs that it owns, and adds no ACL twice.

use klamm_metadata_records::metadata::MirrorRule;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::{MirrorRuleAction as Action, MirrorRuleStep};
use klamm_types::ErrorCode;

use super::{invalid, outdated, require_level};
use crate::access::{AccessRule, PatternType, ResourceType};
use crate::decide::access::{check_rule, write};
use crate::decide::overlay::{Overlay, Refusal};
use crate::image::Image;
use crate::mirror::{COPIED_RULES_MAX, MirroredTopic, RuleOwner, room_for_copied_rules};

pub(super) fn take_step(overlay: &mut Overlay, link: &str, step: &MirrorRuleStep) -> Result<(), Refusal> {
    require_level(overlay.image(), "revocable ACLs")?;
    let rule = check_rule(step.rule.as_ref().ok_or_else(|| invalid("The ACL is missing."))?)?;
    let action = Action::try_from(step.action).map_err(|_| invalid("The step is unknown."))?;
    let image = overlay.image();
    let topic = image.mirrored_topic_by_name(rule.resource_name);
    let topic = topic.filter(|topic| rule.resource_type == ResourceType::Topic && topic.link == link);
    let follows_source = topic.map(|topic| topic.follows_source());
    let is_known = image.mirror_rules(link).owner(rule).is_some();
    match action {
        Action::Copy if rule.pattern_type != PatternType::Literal || rule.resource_name == "*" => {
            return Err(invalid("A copied ACL must name a single resource."));
        }
        Action::Copy if rule.resource_type != ResourceType::Group && follows_source != Some(true) => {
            return Err(outdated("The mirror does not copy the ACL's topic."));
        }
        Action::Copy if !is_known => copy(overlay, link, rule)?,
        // A failover may have overtaken the step.
        Action::Revoke if is_known && follows_source != Some(false) => revoke(overlay, link, rule),
        Action::Revoke | Action::HandOver if is_known => hand_over(overlay, link, rule),
        Action::Copy | Action::Revoke | Action::HandOver => {}
    }
    Ok(())
}

/// Keeps all links from removing an ACL that an administrator has created.
pub(in crate::decide) fn make_rule_local(overlay: &mut Overlay, rule: AccessRule<'_>) {
    for link in owners(overlay.image(), rule) {
        overlay.write(note(&link, rule, Some(RuleOwner::Local)));
    }
}

/// The link still remembers the ACLs that an administrator has deleted, so that a recopy does not bring them back.
pub(super) fn revoke_on_topic(overlay: &mut Overlay, topic: &MirroredTopic) {
    let copied = overlay.image().mirror_rules(&topic.link);
    for rule in copied.owned_on_topic(&topic.name) {
        if overlay.image().access().contains(rule) {
            revoke(overlay, &topic.link, rule);
        }
    }
}

pub(super) fn revoke_all(overlay: &mut Overlay, link: &str) {
    let copied = overlay.image().mirror_rules(link);
    for (rule, _) in copied.iter() {
        revoke(overlay, link, rule);
    }
}

fn copy(overlay: &mut Overlay, link: &str, rule: AccessRule<'_>) -> Result<(), Refusal> {
    let image = overlay.image();
    if room_for_copied_rules(image.access(), &image.mirror_rules(link)) == 0 {
        let text = format!("Mirrors add no ACLs once the cluster has {COPIED_RULES_MAX}.");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    let is_shared = !owners(image, rule).is_empty();
    let owner = if is_shared {
        // Two links may copy the same group. An administrator's deletion holds for both.
        RuleOwner::Link
    } else if image.access().contains(rule) {
        RuleOwner::Local
    } else {
        write(overlay, Record::AccessRule(rule.to_message()))?;
        RuleOwner::Link
    };
    overlay.write(note(link, rule, Some(owner)));
    Ok(())
}

fn revoke(overlay: &mut Overlay, link: &str, rule: AccessRule<'_>) {
    if owners(overlay.image(), rule) == [link] && overlay.image().access().contains(rule) {
        overlay.write(Record::RemoveAccessRule(rule.to_message()));
    }
    overlay.write(note(link, rule, None));
}

fn hand_over(overlay: &mut Overlay, link: &str, rule: AccessRule<'_>) {
    overlay.write(note(link, rule, None));
    make_rule_local(overlay, rule);
}

fn owners(image: &Image, rule: AccessRule<'_>) -> Vec<String> {
    let links = image.mirror_links().map(|link| &link.name);
    let owners = links.filter(|link| image.mirror_rules(link).owner(rule) == Some(RuleOwner::Link));
    owners.cloned().collect()
}

fn note(link: &str, rule: AccessRule<'_>, owner: Option<RuleOwner>) -> Record {
    Record::MirrorRule(MirrorRule {
        link: link.to_owned(),
        rule: Some(rule.to_message()),
        owner: owner.map(Into::into),
    })
}
