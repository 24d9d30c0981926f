//! What a full memory budget means for transactions.

use klamm_types::ErrorCode;

use super::testing::Bench;
use crate::batch::{Outcome, Producer};
use crate::serving::Coordinator;
use crate::testing::memory;

#[test]
fn a_full_budget_refuses_new_ids_and_then_new_partitions_but_lets_transactions_end() {
    let mut bench = Bench::new();
    bench.shard.set_memory(memory(100));
    assert_eq!(bench.init(Producer::NONE).0, ErrorCode::PolicyViolation);
    assert_eq!(bench.shard.bytes(), 0);
    bench.shard.set_memory(memory(99));
    bench.init(Producer::NONE);
    let idle_bytes = bench.shard.bytes();
    bench.shard.set_memory(memory(200));
    let (error, producer) = bench.init(Producer::NONE);
    assert_eq!(error, ErrorCode::None);
    assert_eq!(bench.add(producer), ErrorCode::CoordinatorNotAvailable);
    bench.shard.set_memory(memory(199));
    assert_eq!(bench.add(producer), ErrorCode::None);
    assert!(bench.shard.bytes() > idle_bytes);
    bench.shard.set_memory(memory(10_000));
    assert_eq!(bench.add(producer), ErrorCode::None);
    assert_eq!(bench.end(producer, Outcome::Commit, 3).0, ErrorCode::None);
    bench.write_markers(super::MarkerAnswer::Written);
    assert_eq!(bench.shard.bytes(), idle_bytes);
}
