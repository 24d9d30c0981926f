//! The changes that AlterShareGroupOffsets and DeleteShareGroupOffsets have made.

use klamm_wire::{AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest};

use super::{Change, Changes, Exchange, group, short};

pub(super) fn set(exchange: &Exchange) -> Changes {
    let asked: AlterShareGroupOffsetsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<AlterShareGroupOffsetsRequest<'_>>()?;
    let set = asked
        .topics
        .iter()
        .zip(&answered.responses)
        .flat_map(|(topic, results)| {
            let name = short(topic.topic_name);
            topic
                .partitions
                .iter()
                .zip(&results.partitions)
                .map(move |(partition, result)| {
                    let detail = format!("{name}-{}={}", partition.partition_index, partition.start_offset);
                    (result.error_code, detail)
                })
        });
    let change = Change::new("set offsets", group(asked.group_id)).of_parts(set);
    Ok(change.into_iter().collect())
}

pub(super) fn delete(exchange: &Exchange) -> Changes {
    let asked: DeleteShareGroupOffsetsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<DeleteShareGroupOffsetsRequest<'_>>()?;
    let deleted = answered
        .responses
        .iter()
        .map(|topic| (topic.error_code, short(topic.topic_name)));
    let change = Change::new("delete offsets", group(asked.group_id)).of_parts(deleted);
    Ok(change.into_iter().collect())
}
