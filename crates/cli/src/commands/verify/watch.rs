//! What happened to the cluster during a run: changes of leaders and in-sync replicas, the marks that others left in a
//! file, and the causes that Klamm's nodes record.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::admin::Admin;
use klamm_node::why::{Answer, Entry};
use klamm_text::Lines;
use klamm_types::counted;
use klamm_verify::{Cause, Change, Changes, Mark};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::Common;
use crate::why::{self, Places};

/// Changes shorter than this may be missed, but the leader epoch still shows them.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of one request, so that a broker that hangs does not stop the watching.
const LOOK_MAX: Duration = Duration::from_secs(2);
const MARKS_MAX: usize = 1000;
/// Bytes of the marks file that are read at a time, and the limit for one line.
const MARK_BYTES_MAX: u64 = 1 << 20;

/// Describes the topic's partitions periodically.
pub struct Watch {
    changes: Arc<Mutex<Changes>>,
    task: JoinHandle<()>,
}

impl Watch {
    pub fn start(admin: Admin, topic: &str, started: Instant) -> Watch {
        let changes = Arc::new(Mutex::new(Changes::default()));
        let (seen, topic) = (changes.clone(), topic.to_owned());
        let task = tokio::spawn(async move {
            loop {
                if let Ok(Ok(described)) = timeout(LOOK_MAX, admin.describe_topic(&topic)).await {
                    let at = started.elapsed();
                    let mut changes = seen.lock();
                    changes.look(at, &described.partitions);
                }
                sleep(LOOK_INTERVAL).await;
            }
        });
        Watch { changes, task }
    }

    pub async fn end(self) -> Changes {
        self.task.abort();
        let _ = self.task.await;
        self.changes.lock().clone()
    }
}

/// Reads the marks file as it grows.
pub struct MarksFile {
    path: Option<PathBuf>,
    started_ms: i64,
    read: u64,
    lines: Lines,
    marks: Vec<Mark>,
    troubles: Vec<String>,
}

impl MarksFile {
    pub fn new(path: Option<PathBuf>, started_ms: i64) -> MarksFile {
        MarksFile {
            path,
            started_ms,
            read: 0,
            lines: Lines::text(MARK_BYTES_MAX as usize),
            marks: Vec::new(),
            troubles: Vec::new(),
        }
    }

    /// Reads new lines and returns the number of bytes read. A file that does not exist yet counts as empty.
    pub fn look(&mut self) -> usize {
        let Some(path) = &self.path else { return 0 };
        let mut new = Vec::new();
        let read = File::open(path).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.read))?;
            file.take(MARK_BYTES_MAX).read_to_end(&mut new)
        });
        let Ok(read) = read else { return 0 };
        self.read += read as u64;
        self.lines.push(&new);
        self.parse_lines();
        read
    }

    fn parse_lines(&mut self) {
        while self.path.is_some() {
            match self.lines.next_line() {
                Ok(None) => return,
                Ok(Some(_)) if self.marks.len() >= MARKS_MAX || self.troubles.len() >= MARKS_MAX => {}
                Ok(Some(line)) => match Mark::parse(&String::from_utf8_lossy(line.bytes), self.started_ms) {
                    Ok(mark) => self.marks.extend(mark),
                    Err(error) => self.troubles.push(error.to_string()),
                },
                Err(error) => {
                    self.troubles
                        .push(format!("the rest of the marks file is ignored: {error}"));
                    self.path = None;
                }
            }
        }
    }

    /// All marks sorted by time, and errors for the lines that are not valid marks.
    pub fn end(mut self) -> (Vec<Mark>, Vec<String>) {
        while self.look() > 0 {}
        self.lines.finish();
        self.parse_lines();
        self.marks.sort_by_key(|mark| mark.at);
        (self.marks, self.troubles)
    }
}

/// Counts changes after the first look: those of leaders, and those of only the in-sync replicas.
pub fn count_changes(changes: &[Change]) -> (usize, usize) {
    let differ = |change: &&Change| {
        change
            .before
            .as_ref()
            .is_some_and(|one| one.leader_epoch != change.after.leader_epoch)
    };
    let leaders = changes.iter().filter(differ).count();
    let all = changes.iter().filter(|change| change.before.is_some()).count();
    (leaders, all - leaders)
}

/// The causes, oldest first, and any problems. It is a problem that no node answers only if the user gave an address.
pub async fn causes_since(common: &Common, places: &Places, topic: &str, started_ms: i64) -> (Vec<Cause>, Vec<String>) {
    match why::both(common, places, topic).await {
        Ok((of_topic, of_cluster)) => {
            let (causes, left_out) = told(&of_topic, &of_cluster, started_ms);
            let untold = (left_out > 0).then(|| format!("the report omits {}", counted(left_out, "older cause")));
            (causes, untold.into_iter().collect())
        }
        Err(failure) if places.are_given() => {
            let trouble = format!("could not fetch the causes of leader changes: {:#}", failure.error);
            (Vec::new(), vec![trouble])
        }
        Err(_) => (Vec::new(), Vec::new()),
    }
}

/// The causes since a time, and how many are missing.
fn told(of_topic: &Answer, of_cluster: &Answer, started_ms: i64) -> (Vec<Cause>, usize) {
    let cause = |entry: &Entry, partitions: Vec<i32>| {
        let since = u64::try_from(entry.at_ms - started_ms).ok()?;
        Some(Cause {
            at: Duration::from_millis(since),
            partitions,
            text: entry.text.clone(),
        })
    };
    let partitions = why::by_partitions(&of_topic.entries);
    let mut causes: Vec<Cause> = partitions
        .into_iter()
        .filter_map(|(entry, partitions)| cause(entry, partitions))
        .chain(of_cluster.entries.iter().filter_map(|entry| cause(entry, Vec::new())))
        .collect();
    // A broker's fencing is listed before its consequences.
    causes.sort_by_key(|cause| (cause.at, !cause.partitions.is_empty()));
    let began_before = |answer: &Answer| answer.entries.first().is_some_and(|first| first.at_ms < started_ms);
    let left_out = [of_topic, of_cluster]
        .into_iter()
        .filter(|answer| !began_before(answer))
        .map(|answer| answer.left_out)
        .sum();
    (causes, left_out)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use klamm_node::why::{Happened, Why};

    use super::*;

    #[test]
    fn a_growing_file_is_read_line_by_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("marks");
        let mut marks = MarksFile::new(Some(path.clone()), 1000);
        marks.look();
        let mut file = File::create(&path).unwrap();
        write!(file, "\u{feff}500 before it began\r\n3000 second\n2000 fir").unwrap();
        marks.look();
        assert_eq!(marks.marks.len(), 1);
        write!(file, "st\nnonsense\n4000 last, without an end of line").unwrap();
        let (marks, troubles) = marks.end();
        let seen: Vec<_> = marks
            .iter()
            .map(|mark| (mark.at.as_millis(), mark.text.as_str()))
            .collect();
        assert_eq!(
            seen,
            [
                (1000, "first"),
                (2000, "second"),
                (3000, "last, without an end of line")
            ]
        );
        assert_eq!(troubles.len(), 1, "{troubles:?}");
        assert!(troubles[0].contains("nonsense"));
    }

    fn answer(times: &[i64], left_out: usize) -> Answer {
        let entry = |&at_ms: &i64| Entry {
            at_ms,
            text: format!("broker 2 fenced at {at_ms}"),
            happened: Happened::BrokerChanged {
                step: "fenced".into(),
                broker_epoch: 1,
                why: Why {
                    cause: "process_ended".into(),
                    evidence: String::new(),
                    broker: Some(2),
                    last_contact_ms: None,
                },
            },
        };
        Answer {
            notices: Vec::new(),
            cluster_id: None,
            node_id: 1,
            applied_index: 9,
            keeps_history: true,
            decisions: Vec::new(),
            entries: times.iter().map(entry).collect(),
            left_out,
        }
    }

    #[test]
    fn only_what_happened_meanwhile_is_told() {
        let (causes, left_out) = told(&answer(&[], 0), &answer(&[900, 1000, 1500], 7), 1000);
        let at: Vec<_> = causes.iter().map(|cause| cause.at.as_millis()).collect();
        assert_eq!(at, [0, 500]);
        assert_eq!(left_out, 0, "what was left out had happened before");
        let (causes, left_out) = told(&answer(&[], 0), &answer(&[1100], 7), 1000);
        assert_eq!((causes.len(), left_out), (1, 7));
    }
}
