//! Changes of leaders, replica assignments and broker registrations.

use klamm_wire::{AlterPartitionReassignmentsRequest, ElectLeadersRequest, UnregisterBrokerRequest};

use super::{Change, Changes, Exchange, Outcome, cluster, short, topic};

pub(super) fn elect_leaders(exchange: &Exchange) -> Changes {
    let asked: ElectLeadersRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<ElectLeadersRequest<'_>>()?;
    let action = match asked.election_type {
        0 => "elect preferred leaders",
        _ => "elect any leaders",
    };
    let elected = answered.replica_election_results.iter().filter_map(|one| {
        let partitions = one.partition_result.iter();
        let partitions = partitions.map(|partition| (partition.error_code, partition.partition_id.to_string()));
        Change::new(action, topic(one.topic)).of_parts(partitions)
    });
    Ok(elected.collect())
}

/// The response follows the order of the request, but has no topics if the whole request failed or timed out.
pub(super) fn reassign(exchange: &Exchange) -> Changes {
    let asked: AlterPartitionReassignmentsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<AlterPartitionReassignmentsRequest<'_>>()?;
    let mut results = answered.responses.iter().flat_map(|one| &one.partitions);
    let changes = asked.topics.iter().filter_map(|one| {
        let partitions = one.partitions.iter().filter_map(|partition| {
            let code = results.next().map_or(answered.error_code, |result| result.error_code);
            Outcome::of(code)?;
            let text = match &partition.replicas {
                Some(replicas) => short(&format!("{} to {replicas:?}", partition.partition_index)),
                None => format!("{} cancelled", partition.partition_index),
            };
            Some((code, text))
        });
        Change::new("reassign partitions", topic(one.name)).of_parts(partitions)
    });
    Ok(changes.collect())
}

pub(super) fn unregister_broker(exchange: &Exchange) -> Changes {
    let asked: UnregisterBrokerRequest = exchange.asked()?;
    let answered = exchange.answered::<UnregisterBrokerRequest>()?;
    let change = Change::new("unregister broker", cluster()).with([format!("broker {}", asked.broker_id)]);
    Ok(change.after(answered.error_code).into_iter().collect())
}
