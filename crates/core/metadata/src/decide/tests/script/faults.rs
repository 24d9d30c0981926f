//! The commands for stopped replicas, log reports and their explanations.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests as r;
use klamm_metadata_records::requests::controller_request::Request;

use super::{Arguments, World, directory_id, outcome};
use crate::decide::end_wait;
use crate::image::{Resource, config_message};

impl World {
    /// A cluster that does not compare the logs of restarted replicas, for scripts about eligibility itself.
    pub fn trusting() -> World {
        let mut world = World::new();
        let setting = config_message(
            &Resource::ClusterDefaults,
            "klamm.election.wait.ms",
            Some("0".to_owned()),
        );
        assert!(world.image.apply(&crate::record(Record::Config(setting))).is_ok());
        world
    }

    /// `stop BROKER t-0`, `report BROKER t-0 end=N [last=EPOCH] [endorsed=EPOCH] [overdue|contains|objects]`,
    /// `wait minutes=N`, `timeout` (of the elections that wait for logs) or `doctor`.
    pub(super) fn fault_command(&mut self, arguments: &Arguments<'_>) -> Vec<String> {
        let mut request = r::ReportDamageRequest::default();
        match arguments.words[..] {
            ["stop", _, place] => request.replicas.push(self.stopped(place)),
            ["report", _, place, ..] => {
                let (topic_id, partition) = self.place(place);
                request.logs.push(r::LogReport {
                    topic_id,
                    partition,
                    leader_epoch: arguments
                        .number("leader-epoch")
                        .unwrap_or(self.partition(place).leader_epoch.0),
                    last_epoch: arguments.number("last").unwrap_or(0),
                    endorsed_epoch: arguments.number("endorsed"),
                    log_end_offset: arguments.number("end").expect("a log end"),
                    overdue: arguments.has("overdue"),
                    contains_eligible_log: arguments.has("contains"),
                    objects: arguments.has("objects"),
                });
            }
            ["timeout"] => {
                self.decide(|overlay| {
                    for key in overlay.partitions_where(|_, state| overlay.image().awaits_logs(state)) {
                        end_wait(overlay, key);
                    }
                });
                return Vec::new();
            }
            ["wait"] => {
                self.now.0 += arguments.number::<i64>("minutes").expect("a time") * 60_000;
                return Vec::new();
            }
            _ => {
                let obstacles = self
                    .image
                    .partitions()
                    .filter_map(|(topic, id, _)| self.image.write_obstacle(topic, id));
                return obstacles
                    .flat_map(|one| Vec::from_iter(one.cause.split("; ").map(str::to_owned)))
                    .collect();
            }
        }
        request.broker = arguments.words[1].parse().expect("a broker");
        request.broker_epoch = self.epoch(request.broker);
        outcome(&self.request(Request::ReportDamage(request)))
    }

    pub(super) fn short_log(&self, broker: i32, place: &str) -> r::ShortLog {
        let (topic_id, partition) = self.place(place);
        r::ShortLog {
            topic_id,
            partition,
            directory_id: id_bytes(directory_id(broker, 0).as_bytes()),
        }
    }

    pub(super) fn stopped(&self, place: &str) -> r::DamagedReplica {
        r::DamagedReplica {
            stopped: true,
            reason: "disk error".into(),
            ..self.damaged(place)
        }
    }
}
