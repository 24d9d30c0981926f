//! The topology, tasks and statuses of streams groups, which the group routes add to a group's description.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::admin::StreamsGroup;
use serde_json::{Value, json};

pub fn details(group: &StreamsGroup) -> Value {
    let subtopologies = group.subtopologies.iter().map(|part| {
        json!({
            "id": part.id,
            "inputs": part.inputs().collect::<Vec<_>>(),
            "repartitionSinks": part.repartition_sinks,
            "changelogs": part.changelogs,
        })
    });
    let threads = group.members().map(|(member, thread)| {
        json!({
            "id": member.member_id,
            "clientId": member.client_id,
            "host": member.client_host,
            "process": thread.process_id,
            "endpoint": thread.endpoint,
            "active": tasks(&thread.tasks.active),
            "standby": tasks(&thread.tasks.standby),
            "warmup": tasks(&thread.tasks.warmup),
            "isReconciling": thread.tasks != thread.target,
        })
    });
    json!({
        "statuses": group.statuses,
        "subtopologies": subtopologies.collect::<Vec<_>>(),
        "threads": threads.collect::<Vec<_>>(),
    })
}

fn tasks(tasks: &BTreeMap<String, BTreeSet<i32>>) -> Vec<Value> {
    let of_subtopology = |(id, partitions)| json!({"subtopology": id, "partitions": partitions});
    tasks.iter().map(of_subtopology).collect()
}
