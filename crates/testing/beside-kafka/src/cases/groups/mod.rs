//! Group APIs: coordinators, classic, KIP-848, share and streams groups with their members, and their offsets.

mod administration;
mod commit;
mod consumer;
mod consumer_offsets;
mod consumer_static;
mod elsewhere;
mod expiry;
mod heartbeat;
mod join;
mod join_static;
mod living;
mod members;
mod migration;
mod offsets;
mod share;
mod streams;
mod sync;

use crate::cases::Cases;

pub fn cases(cases: &mut Cases) {
    cases.add_all(&[
        elsewhere::cases,
        join::cases,
        join_static::cases,
        sync::cases,
        members::cases,
        commit::cases,
        offsets::cases,
        administration::cases,
        consumer::cases,
        consumer_static::cases,
        consumer_offsets::cases,
        migration::cases,
        share::cases,
        streams::cases,
        expiry::cases,
    ]);
}
