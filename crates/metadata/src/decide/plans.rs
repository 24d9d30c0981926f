//! Applies the planner's steps.

use klamm_metadata_records::requests::{UpdatePlanReply, UpdatePlanRequest};

use super::overlay::Overlay;

pub(super) fn update_plan(_: &mut Overlay, _: &UpdatePlanRequest) -> UpdatePlanReply {
    UpdatePlanReply::default()
}
