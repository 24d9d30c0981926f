//! Offsets and records of tiered topics.
//!
//! The two systems upload at different moments, so a case waits until every old record is only in the remote tier.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use klamm_wire::{ApiKey, Tree};

use super::ENABLE;
use super::settings::{Change, alteration};
use crate::batches::{self, BASE_TIMESTAMP, MAX_TIMESTAMP, TIME};
use crate::cases::produce::{part, request as produce};
use crate::cases::{ALL, Cases, delete_records, fetch, from, list_offsets};
use crate::cluster::{Topic, list, number};
use crate::session::Session;

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
/// The first timestamps of the old batches, relative to [`TIME`]. Each batch has three records.
const OLD_BATCHES: [i64; 3] = [100, 300, 200];
const TIERED_END: i64 = 9;

/// Local retention keeps records with this timestamp, which lies after the end of a run. Both clusters get the same one.
static RECENT: LazyLock<i64> = LazyLock::new(|| {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + Duration::from_secs(600);
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
});

/// Where a topic's records are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Empty,
    Local,
    Remote,
    Both,
}

pub fn cases(cases: &mut Cases) {
    cases.of(ApiKey::ListOffsets);
    for layout in [Layout::Empty, Layout::Local, Layout::Remote, Layout::Both] {
        for time in [-1, -2, -3, -4, -5, -6, 0, TIME + 105, TIME + 205, TIME + 321, i64::MAX] {
            cases.add(format!("timestamp {time}, {layout:?}"), ALL, move |session, version| {
                let topic = shared(session, layout)?;
                session.ask(version, &offset_request(&topic, time))
            });
        }
    }
    cases.add("after tiering is disabled", from(11), |session, version| {
        let topic = filled(session, &session.name(version), Layout::Both)?;
        let settings = [
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ];
        session.set_up(1, &alteration(&topic.name, &settings, Change::Set))?;
        session.wait(version, &offset_request(&topic, EARLIEST), is_at(TIERED_END))?;
        ask_for_bounds(session, &topic)
    });
    cases.add_all(&[fetches, deletions]);
}

fn fetches(cases: &mut Cases) {
    cases.of(ApiKey::Fetch);
    for offset in [-1, 0, 4, 8, 9, 12, 13] {
        cases.add(format!("offset {offset} of 12"), ALL, move |session, version| {
            let topic = shared(session, Layout::Both)?;
            for isolation_level in [0, 1] {
                let mut request = fetch::request(vec![fetch::of(&topic, vec![fetch::at(0, offset)])]);
                (request.isolation_level, request.max_wait_ms) = (isolation_level, 200);
                session.ask_until(version, &request, |tree| offset == 12 || is_answered(tree))?;
            }
            Ok(())
        });
    }
    cases.add("a limit below the first batch", ALL, |session, version| {
        let topic = shared(session, Layout::Both)?;
        let mut wanted = fetch::at(0, 4);
        wanted.partition_max_bytes = 1;
        let request = fetch::request(vec![fetch::of(&topic, vec![wanted])]);
        session.ask_until(version, &request, is_answered)
    });
}

fn deletions(cases: &mut Cases) {
    cases.of(ApiKey::DeleteRecords);
    for offset in [4, 9, 10] {
        cases.add(format!("before offset {offset}"), from(2), move |session, version| {
            let topic = filled(session, &session.name(version), Layout::Both)?;
            let request = delete_records::request(&[(&topic.name, &[(0, offset)])]);
            session.ask_as("delete", version, &request)?;
            ask_for_bounds(session, &topic)?;
            let below = fetch::request(vec![fetch::of(&topic, vec![fetch::at(0, offset - 1)])]);
            session.ask_as("a deleted record", 12, &below)
        });
    }
}

fn ask_for_bounds(session: &mut Session<'_>, topic: &Topic) -> Result<()> {
    for time in [-2, -4, -5, -6, 0] {
        session.ask_as(&format!("timestamp {time}"), 11, &offset_request(topic, time))?;
    }
    Ok(())
}

fn shared(session: &mut Session<'_>, layout: Layout) -> Result<Topic> {
    filled(session, &session.shared_name(format!("{layout:?}")), layout)
}

/// Creates and fills a topic, unless it exists.
fn filled(session: &mut Session<'_>, name: &str, layout: Layout) -> Result<Topic> {
    if let Some(topic) = session.cluster.topics.get(name) {
        return Ok(topic.clone());
    }
    let topic = session.cluster.topic(name, 1, &[ENABLE])?;
    if matches!(layout, Layout::Remote | Layout::Both) {
        for time in OLD_BATCHES {
            write(session, &topic, TIME + time)?;
        }
        // Retention starts only now, so that the old batches share a segment.
        session.set_up(1, &alteration(name, &[("local.retention.ms", "1000")], Change::Set))?;
        session.wait(8, &offset_request(&topic, EARLIEST_LOCAL), is_at(TIERED_END))?;
        session.set_up(1, &alteration(name, &[("local.retention.ms", "3600000")], Change::Set))?;
    }
    if matches!(layout, Layout::Local | Layout::Both) {
        write(session, &topic, *RECENT)?;
    }
    Ok(topic)
}

fn write(session: &mut Session<'_>, topic: &Topic, time: i64) -> Result<()> {
    let batch = batches::with(&batches::plain(3), BASE_TIMESTAMP, &time.to_be_bytes());
    let batch = batches::with(&batch, MAX_TIMESTAMP, &(time + 20).to_be_bytes());
    session.set_up(13, &produce(topic, -1, vec![part(0, batch)])).map(drop)
}

fn offset_request(topic: &Topic, time: i64) -> klamm_wire::ListOffsetsRequest<'_> {
    list_offsets::request(&topic.name, vec![list_offsets::at(0, time)])
}

fn is_at(offset: i64) -> impl Fn(&Tree) -> bool {
    move |tree| number(&list(&list(tree, "topics")[0], "partitions")[0], "offset") == offset
}

/// A fetch may end empty while its download is still running.
fn is_answered(tree: &Tree) -> bool {
    let partition = &list(&list(tree, "responses")[0], "partitions")[0];
    let has_records = matches!(partition.field("records"), Some(Tree::Bytes(bytes)) if !bytes.is_empty());
    has_records || number(partition, "error_code") != 0
}
