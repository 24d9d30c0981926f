//! Topics that are created while brokers are missing: their replication factor, their minimum ISR and their ELR.

use klamm_metadata_records::metadata::{NodeDefaults, NodeReplication};
use klamm_metadata_records::requests::SetUpRequest;
use klamm_metadata_records::requests::controller_request::Request;

use super::script::{Arguments, World, check_scripts};
use crate::decide::raise_replication;
use crate::feature::SAFEGUARDS_LEVEL;

/// Adds the commands `report` (broker 1 reports its settings), `raise` and `minimum TOPIC`.
fn run(world: &mut World, line: &str) -> Vec<String> {
    let arguments = Arguments::parse(line);
    match arguments.words[0] {
        "report" => {
            let replication = NodeReplication {
                offsets_factor: arguments.number("offsets").unwrap_or(3),
                transactions_factor: arguments.number("transactions").unwrap_or(3),
                is_only_controller: arguments.has("alone"),
            };
            let defaults = Some(NodeDefaults {
                node: 1,
                is_broker: true,
                settings: Vec::new(),
                replication: Some(replication),
            });
            world.request(Request::SetUp(SetUpRequest {
                defaults,
                ..SetUpRequest::default()
            }));
            Vec::new()
        }
        "raise" => {
            world.decide(raise_replication);
            let mut moves = Vec::new();
            for (topic, partition, state) in world.image.partitions().filter(|(.., state)| state.is_moving()) {
                let target: Vec<_> = state.target().iter().map(ToString::to_string).collect();
                moves.push(format!("{}-{partition} to {}", topic.name, target.join(",")));
            }
            moves.sort();
            moves
        }
        "minimum" => vec![world.image.min_insync_replicas(arguments.words[1]).to_string()],
        _ => world.run(line),
    }
}

#[test]
fn configured_replication_holds_whatever_the_state_of_the_brokers() {
    check_scripts(include_str!("targets.txt"), World::trusting, run);
}

#[test]
fn moves_are_limited_but_do_not_wait_for_a_dead_broker() {
    let mut world = World::with_brokers(1);
    for command in ["create t partitions=130 rf=-1", "register 2", "unfence 2", "raise"] {
        run(&mut world, command);
    }
    assert_eq!(run(&mut world, "raise").len(), 128);
    for command in ["fence 2", "register 3", "unfence 3"] {
        world.run(command);
    }
    assert_eq!(run(&mut world, "raise").len(), 130);
}

#[test]
fn a_minimum_that_old_brokers_would_ignore_is_refused() {
    let mut world = World::at_level(SAFEGUARDS_LEVEL - 1);
    assert_eq!(
        world.run("set cluster transaction.state.log.min.isr=1"),
        ["INVALID_CONFIG"]
    );
}
