//! ListTransactions and DescribeTransactions.

use klamm_types::ErrorCode;

use super::{Described, Listed, ListedTransaction, Partitions, Reply, Shard, State, TransactionFilter};
use crate::batch::Producer;

/// The transactions of the shard that match all filters, sorted by transactional id.
pub fn list(shard: &Shard, now_ms: i64, filter: &TransactionFilter) -> Reply {
    let known = |name: &String| State::ALL.into_iter().find(|state| state.name() == name);
    let (states, unknown): (Vec<_>, Vec<_>) = filter.states.iter().partition(|name| known(name).is_some());
    let states: Vec<State> = states.into_iter().filter_map(known).collect();
    let mut listed = Listed {
        error: ErrorCode::None,
        unknown_states: unknown.into_iter().cloned().collect(),
        transactions: Vec::new(),
    };
    let is_open_long = |started_ms: i64, longer_than: i64| started_ms >= 0 && now_ms - started_ms > longer_than;
    for (id, transaction) in shard.transactions() {
        let ids = &filter.producer_ids;
        let matches = (filter.states.is_empty() || states.contains(&transaction.state))
            && (ids.is_empty() || ids.contains(&transaction.producer.id.0))
            && filter
                .open_longer_than_ms
                .is_none_or(|longer_than| is_open_long(transaction.started_ms, longer_than));
        if matches {
            listed.transactions.push(ListedTransaction {
                id: id.to_owned(),
                producer: transaction.producer,
                state: transaction.state,
            });
        }
    }
    Reply::List(listed)
}

pub fn describe(shard: &Shard, id: &str) -> Reply {
    let mut described = Described {
        error: if id.is_empty() {
            ErrorCode::InvalidRequest
        } else {
            ErrorCode::TransactionalIdNotFound
        },
        id: id.to_owned(),
        state: None,
        timeout_ms: 0,
        started_ms: -1,
        producer: Producer::NONE,
        partitions: Partitions::new(),
    };
    if let Some(transaction) = shard.transaction(id) {
        described = Described {
            error: ErrorCode::None,
            state: Some(transaction.state),
            timeout_ms: transaction.timeout_ms,
            started_ms: transaction.started_ms,
            producer: transaction.producer,
            partitions: transaction.partitions.clone(),
            ..described
        };
    }
    Reply::Describe(Box::new(described))
}
