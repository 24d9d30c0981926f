//! ShareFetch (78) and ShareAcknowledge (79): acquisition, acknowledgements, locks and sessions.

mod queue;

use std::ops::RangeInclusive;

use anyhow::Result;
use klamm_wire::share_fetch_request::ForgottenTopic;
use klamm_wire::{ApiKey, ShareFetchRequest};

use super::{ALL, Cases, from, unknown_id};
use queue::{Batch, Queue};

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const RECORD_LIMIT: i8 = 1;

pub fn cases(cases: &mut Cases) {
    cases
        .of(ApiKey::ShareFetch)
        .add_all(&[acquisition, sessions, session_ends, invalid_requests]);
    cases
        .of(ApiKey::ShareAcknowledge)
        .add_all(&[acknowledgements, invalid_acknowledgements, locks]);
}

/// Adds a case that starts after member `a` has acquired the offsets 0 to 4.
fn add(
    cases: &mut Cases,
    name: &str,
    versions: RangeInclusive<i16>,
    run: impl Fn(&mut Queue<'_, '_>) -> Result<()> + 'static,
) {
    cases.add(name, versions, move |session, version| {
        let mut queue = Queue::new(session, version, &[])?;
        queue.take("the first batch", 5)?;
        run(&mut queue)
    });
}

fn without_fetching(request: &mut ShareFetchRequest<'_>) {
    (request.max_wait_ms, request.min_bytes, request.max_bytes) = (0, 0, 0);
    (request.max_records, request.batch_size) = (0, 0);
}

fn acquisition(cases: &mut Cases) {
    add(cases, "two members", ALL, |queue| {
        queue.by("b").take("rounded up to a batch", 2)?;
        queue
            .by("a")
            .fetch("with acknowledgements", &[(0, 4, &[ACCEPT])], |_| ())?;
        queue.poll("all records are locked")?;
        queue.fetch("only acknowledgements", &[(10, 14, &[ACCEPT])], without_fetching)
    });
    add(cases, "a batch size", ALL, |queue| {
        queue.fetch("", &[], |request| request.batch_size = 5)
    });
    add(cases, "a limit of one byte", ALL, |queue| {
        queue.fetch("", &[], |request| request.max_bytes = 1)
    });
    add(cases, "a limit of no records", ALL, |queue| {
        queue.fetch("none", &[], without_fetching)?;
        queue.poll("the rest")
    });
    add(cases, "more min_bytes than there are", ALL, |queue| {
        queue.fetch("", &[], |request| request.min_bytes = 1 << 20)
    });
    add(cases, "record limits", from(2), |queue| {
        for (member, records) in [("a", 2), ("b", 1), ("a", 4), ("b", 100)] {
            queue.by(member).fetch(&format!("{records} records"), &[], |request| {
                (request.share_acquire_mode, request.max_records) = (RECORD_LIMIT, records);
            })?;
        }
        queue.acknowledge("sent but not acquired", &[(5, 9, &[ACCEPT])])
    });
    add(cases, "failed acknowledgements beside records", ALL, |queue| {
        queue.by("b").take("the second batch", 5)?;
        queue.fetch("", &[(0, 4, &[ACCEPT])], |_| ())
    });
}

fn sessions(cases: &mut Cases) {
    add(cases, "session epochs", ALL, |queue| {
        for (member, epoch) in [("a", 2), ("a", -2), ("b", 1), ("b", -1), ("b", 0)] {
            let what = format!("{member} in epoch {epoch}");
            queue.by(member).in_epoch(epoch);
            queue.fetch(&format!("fetch of {what}"), &[(0, 4, &[ACCEPT])], |_| ())?;
            queue.acknowledge(&what, &[(0, 4, &[ACCEPT])])?;
        }
        queue
            .by("a")
            .in_epoch(1)
            .acknowledge("the right epoch", &[(0, 4, &[ACCEPT])])
    });
    add(cases, "a reopened session", ALL, |queue| {
        queue.in_epoch(0).poll("reopened")?;
        queue.acknowledge("the locks remain", &[(0, 4, &[ACCEPT])])
    });
    add(cases, "forgotten partitions", ALL, |queue| {
        queue.fetch("not listed", &[], |request| {
            (request.topics, request.max_records) = (Vec::new(), 5)
        })?;
        let forgotten = ForgottenTopic {
            topic_id: queue.topic,
            partitions: vec![0, 9],
        };
        queue.fetch("forgotten", &[(0, 4, &[ACCEPT])], |request| {
            request.forgotten_topics_data = vec![forgotten]
        })?;
        queue.acknowledge("the locks remain", &[(5, 9, &[ACCEPT])])?;
        queue.poll("added again")
    });
    add(cases, "an empty partition", ALL, |queue| {
        queue.partition = 3;
        queue
            .by("b")
            .fetch("first", &[], |request| request.max_wait_ms = 1000)?;
        queue.poll("second")
    });
}

fn session_ends(cases: &mut Cases) {
    add(cases, "a session closed by ShareFetch", ALL, |queue| {
        queue.poll("the rest")?;
        queue.in_epoch(-1).fetch("close", &[(0, 9, &[ACCEPT])], |_| ())?;
        queue.in_epoch(2).poll("closed")?;
        queue.by("b").take("released", 500)
    });
    add(cases, "a session closed by ShareAcknowledge", ALL, |queue| {
        queue.poll("the rest")?;
        queue.in_epoch(-1).acknowledge("close", &[(0, 9, &[ACCEPT])])?;
        queue.by("b").take("released", 500)
    });
    add(cases, "a session closed by a disconnect", ALL, |queue| {
        queue.fetch("the rest", &[(0, 4, &[ACCEPT])], |_| ())?;
        queue.session.cluster.drop_connection(1);
        queue.by("b").take_eventually("released")?;
        queue.by("a").poll("closed")
    });
}

fn invalid_requests(cases: &mut Cases) {
    add(cases, "invalid ids", ALL, |queue| {
        queue.fetch("fetch without a group", &[], |request| request.group_id = None)?;
        queue.acknowledge_with("no group", &[], |request| request.group_id = None)?;
        for member in [None, Some(""), Some("0123456789012345678901234567890123456")] {
            queue.fetch(&format!("fetch of {member:?}"), &[], |request| {
                request.member_id = member
            })?;
            queue.acknowledge_with(&format!("{member:?}"), &[], |request| request.member_id = member)?;
        }
        Ok(())
    });
    add(cases, "an unknown acquire mode", from(2), |queue| {
        queue.fetch("", &[], |request| request.share_acquire_mode = 2)
    });
    add(cases, "an unknown group", ALL, |queue| {
        queue.by("b").fetch("", &[], |request| {
            (request.group_id, request.max_wait_ms) = (Some("no-such-group"), 2000)
        })
    });
    for (name, topic, partition) in [
        ("an unknown topic", Some(unknown_id()), 0),
        ("an unknown partition", None, 9),
        ("a negative partition", None, -1),
        ("another broker's partition", None, 1),
    ] {
        add(cases, name, ALL, move |queue| {
            (queue.topic, queue.partition) = (topic.unwrap_or(queue.topic), partition);
            queue.by("b").poll("fetch")?;
            queue.in_epoch(1).fetch("both", &[(0, 4, &[ACCEPT])], |_| ())?;
            queue.in_epoch(2).acknowledge("acknowledge", &[(0, 4, &[ACCEPT])])
        });
    }
}

fn acknowledgements(cases: &mut Cases) {
    add(cases, "each type", ALL, |queue| {
        queue.poll("the rest")?;
        queue.acknowledge("", &[(0, 4, &[ACCEPT, RELEASE, REJECT, GAP, ACCEPT])])?;
        queue.by("b").take("released", 500)
    });
    add(cases, "repeated", ALL, |queue| {
        queue.acknowledge("first", &[(3, 4, &[ACCEPT])])?;
        queue.acknowledge("above the start offset", &[(3, 4, &[ACCEPT])])?;
        queue.acknowledge("second", &[(0, 1, &[ACCEPT])])?;
        queue.acknowledge("below the start offset", &[(0, 1, &[ACCEPT])])?;
        queue.acknowledge("across the start offset", &[(0, 2, &[ACCEPT])])?;
        queue.acknowledge("without records in flight", &[(0, 4, &[ACCEPT])])
    });
    add(cases, "another member's records", ALL, |queue| {
        queue.by("b").take("the second batch", 5)?;
        queue.acknowledge("foreign", &[(0, 4, &[ACCEPT])])?;
        queue
            .by("a")
            .acknowledge("own and foreign", &[(0, 4, &[ACCEPT]), (5, 9, &[ACCEPT])])?;
        queue.acknowledge("own", &[(0, 4, &[RELEASE])])?;
        queue.take("none was accepted", 5)
    });
    add(cases, "no batches", ALL, |queue| {
        queue.acknowledge("a partition", &[])?;
        queue.acknowledge_with("no partition", &[], |request| request.topics.clear())
    });
}

fn invalid_acknowledgements(cases: &mut Cases) {
    const INVALID: &[(&str, &[Batch])] = &[
        ("unordered", &[(3, 4, &[ACCEPT]), (0, 2, &[ACCEPT])]),
        ("overlapping", &[(0, 3, &[ACCEPT]), (2, 4, &[ACCEPT])]),
        ("one offset twice", &[(0, 2, &[ACCEPT]), (2, 4, &[ACCEPT])]),
        ("reversed", &[(4, 0, &[ACCEPT])]),
        ("negative offsets", &[(i64::MIN, 4, &[ACCEPT])]),
        ("no type", &[(0, 4, &[])]),
        ("too few types", &[(0, 4, &[ACCEPT, ACCEPT])]),
        ("an unknown type", &[(0, 4, &[5])]),
        ("a negative type", &[(0, 4, &[-1])]),
        ("a renewal without its flag", &[(0, 4, &[RENEW])]),
        ("not delivered", &[(10, 14, &[ACCEPT])]),
        ("partly delivered", &[(0, 9, &[ACCEPT])]),
        ("up to the largest offset", &[(0, i64::MAX, &[ACCEPT])]),
    ];
    for &(name, batches) in INVALID {
        add(cases, name, ALL, move |queue| {
            queue.acknowledge("", batches)?;
            queue.acknowledge("the locks remain", &[(0, 4, &[ACCEPT])])
        });
    }
}

fn locks(cases: &mut Cases) {
    const RENEWAL: &[Batch] = &[(0, 4, &[RENEW])];
    add(cases, "renewals", from(2), |queue| {
        queue.acknowledge_with("alone", RENEWAL, |request| request.is_renew_ack = true)?;
        queue.fetch("with fetch limits", RENEWAL, |request| request.is_renew_ack = true)?;
        queue.fetch("in a fetch", RENEWAL, |request| {
            without_fetching(request);
            request.is_renew_ack = true;
        })?;
        queue.acknowledge("release", &[(0, 4, &[RELEASE])])?;
        queue.acknowledge_with("released", RENEWAL, |request| request.is_renew_ack = true)?;
        queue.take("the second delivery", 5)
    });
    cases.add("disabled renewals", from(2), |session, version| {
        let mut queue = Queue::new(session, version, &[("share.renew.acknowledge.enable", "false")])?;
        queue.take("the first batch", 5)?;
        queue.acknowledge_with("", RENEWAL, |request| request.is_renew_ack = true)
    });
    cases.add("an expired lock", ALL, |session, version| {
        let mut queue = Queue::new(session, version, &[("share.record.lock.duration.ms", "2000")])?;
        queue.take("all records", 500)?;
        queue.by("b").take("after the expiry", 500)?;
        queue.by("a").acknowledge("late", &[(0, 14, &[ACCEPT])])?;
        queue.by("b").acknowledge("the new holder", &[(0, 14, &[ACCEPT])])
    });
    add(cases, "the delivery limit", ALL, |queue| {
        queue.poll("the rest")?;
        queue.acknowledge("all but one", &[(1, 14, &[ACCEPT])])?;
        for delivery in 1..=5 {
            queue.acknowledge(&format!("release {delivery}"), &[(0, 0, &[RELEASE])])?;
            queue.poll(&format!("after release {delivery}"))?;
        }
        Ok(())
    });
}
