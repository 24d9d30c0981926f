//! Tests that span several crates, and what tests of several crates share.

pub mod damage;
pub mod slow_link;
