//! Stores the description of a topology's processors (KIP-1331). Only the front end reads its contents.
//!
//! Two releases of an application can have the same topics but other processors. Every joining member is therefore asked
//! for its description, and the last one counts.

use bytes::Bytes;
use klamm_types::ErrorCode;

use super::record::Record;
use super::{Refusal, existing, write};
use crate::call::CallId;
use crate::consumer::unknown_member;
use crate::draft::Draft;
use crate::memory::{FULL, Growth};
use crate::reply::Reply;

const BYTES_MAX: usize = 512 << 10;

/// StreamsGroupTopologyDescriptionUpdate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub member: String,
    pub topology_epoch: i32,
    pub encoded: Bytes,
}

pub(crate) fn store(draft: &mut Draft<'_>, id: CallId, call: &Description) {
    let result = replace(draft, call);
    draft.reply(id, Reply::StoreStreamsDescription(result));
}

fn replace(draft: &mut Draft<'_>, call: &Description) -> Result<(), Refusal> {
    let group = existing(draft)?;
    if !group.members.contains_key(call.member.as_str()) {
        return Err(unknown_member(&format!("{:.249}", call.member)));
    }
    if call.topology_epoch != group.topology.epoch {
        let message = format!(
            "the topology is at epoch {}, not {}",
            group.topology.epoch, call.topology_epoch
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    let failed = |cause| Refusal::new(ErrorCode::MessageTooLarge, cause);
    if call.encoded.len() > BYTES_MAX {
        return Err(failed("the topology description exceeds 512 KiB"));
    }
    if call.encoded.len() > group.description.as_ref().map_or(0, Bytes::len) {
        draft.reserve(Growth::Lasting).map_err(|_| failed(FULL))?;
    }
    if group.description.as_ref() != Some(&call.encoded) {
        write(draft, Record::Description(Some(call.encoded.clone())));
    }
    Ok(())
}
