//! The load of the panel, with a live verdict. It writes, reads and checks as `klamm verify` does, in bounded memory.
//!
//! ```text
//!   idle ─► starting ─► running ─► ending (outstanding writes, reading to the end) ─► idle
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_client::admin::{Admin, AdminError};
use klamm_client::{Client, ClientConfig, ErrorCode};
use klamm_verify::{
    Audiences, Ending, Findings, Judge, Kind, Limits, Live, Load as Settings, Monitor, Outages, Run, WorkloadError,
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The same topic each time, so that at most one is left behind.
const TOPIC: &str = "klamm-dev-load";
/// Each of three nodes leads two.
const PARTITIONS: i32 = 6;
const RECORDS_PER_SECOND: u32 = 1000;
const RECORD_BYTES: usize = 100;
/// Old records are deleted, since the load may run for hours.
const TOPIC_CONFIGS: [(&str, &str); 2] = [("segment.bytes", "8388608"), ("retention.bytes", "33554432")];
/// How long all nodes may be away before writes count as unknown.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
const API_TIMEOUT: Duration = Duration::from_secs(15);
/// Only shorter gaps are left out of the list of outages, which the panel doesn't show.
const GAP_BOUND: Duration = Duration::from_millis(200);
/// The time over which the rate is measured.
const RATE_SPAN: Duration = Duration::from_secs(1);

/// Why the load was not started or stopped.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the load is {0}")]
    Busy(&'static str),
    #[error("connecting to the nodes")]
    Connect(#[from] klamm_client::MetadataError),
    #[error("deleting the previous load's topic")]
    Topic(#[from] AdminError),
    #[error(transparent)]
    Start(#[from] WorkloadError),
    #[error("the load ended early")]
    Ended(#[from] tokio::task::JoinError),
}

/// How the load stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    pub running: bool,
    pub written: u64,
    pub acknowledged: u64,
    pub lost: u64,
    pub duplicated: u64,
    pub reordered: u64,
    /// The longest time for which a partition now has had no acknowledgement, in milliseconds.
    pub gap_now: u64,
    pub gap_longest: u64,
    /// Acknowledged records per second.
    pub rate: u64,
}

pub struct Load {
    bootstrap: String,
    replicas: i16,
    /// Its own threads: what the panel does otherwise must not look like a gap.
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    phase: Phase,
    /// The present load, or the last one.
    watched: Option<Watched>,
    rate: Rate,
}

#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    Starting,
    Running(oneshot::Sender<()>),
    Ending,
}

struct Watched {
    live: Arc<Live>,
    started: Instant,
    /// Set when the producers were stopped.
    produced: Option<Duration>,
}

impl Load {
    pub fn new(bootstrap: &str, nodes: usize, runtime: Handle) -> Arc<Load> {
        Arc::new(Load {
            bootstrap: bootstrap.to_owned(),
            replicas: i16::try_from(nodes).unwrap_or(i16::MAX).min(3),
            runtime,
            state: Mutex::default(),
        })
    }

    /// Starts it, and returns once records are written. It starts even if the caller doesn't wait.
    pub async fn start(self: &Arc<Load>) -> Result<(), LoadError> {
        {
            let phase = &mut self.state.lock().phase;
            match phase {
                Phase::Idle => *phase = Phase::Starting,
                Phase::Starting | Phase::Running(_) => return Err(LoadError::Busy("already running")),
                Phase::Ending => return Err(LoadError::Busy("still ending: it is reading back its records")),
            }
        }
        self.runtime.spawn(Arc::clone(self).begin()).await?
    }

    /// Stops it, and returns at once.
    pub fn stop(&self) -> Result<(), LoadError> {
        let phase = &mut self.state.lock().phase;
        match std::mem::replace(phase, Phase::Ending) {
            Phase::Running(stop) => {
                let _ = stop.send(());
                Ok(())
            }
            other => {
                *phase = other;
                Err(LoadError::Busy("not running"))
            }
        }
    }

    pub fn figures(&self) -> Figures {
        let mut state = self.state.lock();
        let state = &mut *state;
        let Some(watched) = &state.watched else {
            return Figures::default();
        };
        let now = watched.produced.unwrap_or_else(|| watched.started.elapsed());
        let is_running = matches!(state.phase, Phase::Running(_));
        let figures = figures(&watched.live.monitor(), now);
        let rate = state.rate.add(Instant::now(), figures.acknowledged);
        Figures {
            running: is_running,
            gap_now: if is_running { figures.gap_now } else { 0 },
            rate: if is_running { rate } else { 0 },
            ..figures
        }
    }

    async fn begin(self: Arc<Load>) -> Result<(), LoadError> {
        let live = Arc::new(Live::new(monitor()));
        let started = async {
            delete_topic(&self.admin().await?).await?;
            Ok::<Run, LoadError>(Run::start(self.settings(), live.clone()).await?)
        };
        match started.await {
            Ok(run) => {
                let (stop, stopped) = oneshot::channel();
                let mut state = self.state.lock();
                state.phase = Phase::Running(stop);
                state.rate = Rate::default();
                state.watched = Some(Watched {
                    live: live.clone(),
                    started: run.started().into_std(),
                    produced: None,
                });
                drop(state);
                tokio::spawn(Arc::clone(&self).carry(run, live, stopped));
                Ok(())
            }
            Err(error) => {
                self.state.lock().phase = Phase::Idle;
                Err(error)
            }
        }
    }

    /// Waits for the end of the load, and completes the verdict.
    async fn carry(self: Arc<Load>, mut run: Run, live: Arc<Live>, stopped: oneshot::Receiver<()>) {
        // An error means that the program ends.
        let _ = stopped.await;
        if let Some(watched) = &mut self.state.lock().watched {
            watched.produced = Some(run.elapsed());
        }
        let read = async {
            run.stop_producing().await?;
            run.read_to_end().await
        };
        let ending = match read.await {
            Ok(unread) if unread.is_empty() => Ending::Read,
            Ok(_) | Err(_) => Ending::CutShort,
        };
        live.monitor().judge.finish(ending);
        drop(run);
        if let Ok(admin) = self.admin().await {
            let _ = delete_topic(&admin).await;
        }
        self.state.lock().phase = Phase::Idle;
    }

    async fn admin(&self) -> Result<Admin, klamm_client::MetadataError> {
        let config = ClientConfig {
            api_timeout: API_TIMEOUT,
            ..ClientConfig::new(&self.bootstrap)
        };
        Ok(Client::connect(config).await?.admin())
    }

    fn settings(&self) -> Settings {
        let configs = TOPIC_CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Settings {
            partitions: PARTITIONS,
            replication_factor: self.replicas,
            configs: configs.to_vec(),
            producers: 2,
            records_per_second: RECORDS_PER_SECOND,
            record_bytes: RECORD_BYTES,
            delivery_timeout: DELIVERY_TIMEOUT,
            api_timeout: API_TIMEOUT,
            ..Settings::new(&self.bootstrap, TOPIC)
        }
    }
}

async fn delete_topic(admin: &Admin) -> Result<(), AdminError> {
    match admin.delete_and_purge_topic(TOPIC).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(()),
        deleted => deleted,
    }
}

fn monitor() -> Monitor {
    let partitions = usize::try_from(PARTITIONS).unwrap_or(0);
    let mut judge = Judge::new(Limits::shared_by(partitions));
    for partition in 0..PARTITIONS {
        let readers = [(0, Some(0))].into();
        judge.expect(partition, Audiences { readers, group: None });
    }
    Monitor::new(judge, Outages::new(partitions, GAP_BOUND))
}

/// What a monitor says, `now` after the start of the run.
fn figures(monitor: &Monitor, now: Duration) -> Figures {
    let (totals, findings) = (monitor.judge.totals(), monitor.judge.findings());
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let quiet_since = monitor.outages.all_at().unwrap_or(now);
    Figures {
        running: false,
        written: totals.sent,
        acknowledged: totals.acknowledged,
        lost: found(findings, &[Kind::LostWrite, Kind::PollSkip, Kind::Unseen]) + monitor.judge.overdue(),
        duplicated: found(findings, &[Kind::Duplicate, Kind::G1a]),
        reordered: found(
            findings,
            &[
                Kind::NonmonotonicSend,
                Kind::NonmonotonicPoll,
                Kind::InconsistentOffsets,
            ],
        ),
        gap_now: ms(now.saturating_sub(quiet_since)),
        gap_longest: ms(monitor.outages.longest(now)),
        rate: 0,
    }
}

fn found(findings: &Findings, kinds: &[Kind]) -> u64 {
    kinds.iter().map(|kind| findings.count(*kind)).sum()
}

/// How fast a counter grows.
#[derive(Default)]
struct Rate(VecDeque<(Instant, u64)>);

impl Rate {
    /// The growth per second since the first look within the last second.
    fn add(&mut self, now: Instant, count: u64) -> u64 {
        while self.0.len() > 1 && self.0.front().is_some_and(|(at, _)| now - *at > RATE_SPAN) {
            self.0.pop_front();
        }
        // Several people may look at the same time.
        if self.0.back().is_none_or(|(at, _)| now - *at >= RATE_SPAN / 10) {
            self.0.push_back((now, count));
        }
        let (since, before) = self.0.front().copied().unwrap_or((now, count));
        let seconds = (now - since).as_secs_f64();
        if seconds > 0.0 {
            (count.saturating_sub(before) as f64 / seconds).round() as u64
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_verify::{Event, Outcome, Reader, Value};

    use super::*;

    #[test]
    fn the_figures_say_what_became_of_the_records() {
        let mut monitor = monitor();
        let ms = Duration::from_millis;
        let mut step = |at: u64, event| monitor.step(ms(at), 0, event);
        let value = |number| Value { producer: 0, number };
        for number in 0..4 {
            let value = value(number);
            let (offset, at) = (i64::try_from(number).unwrap(), ms(10 * number + 5));
            step(10 * number, Event::Sent { value });
            let outcome = Outcome::Acknowledged { offset, at };
            step(10 * number + 5, Event::Settled { value, outcome });
        }
        // The second record is lost, and the first is there twice.
        for (offset, number) in [(0, 0), (2, 2), (3, 3), (4, 0)] {
            let (reader, value) = (Reader::Partition(0), Some(value(number)));
            step(50, Event::Read { reader, offset, value });
        }
        monitor.judge.finish(Ending::Read);
        let figures = figures(&monitor, ms(100));
        assert_eq!((figures.written, figures.acknowledged), (4, 4));
        assert!(figures.lost >= 1 && figures.duplicated == 1, "{figures:?}");
        assert_eq!(figures.gap_longest, 65);
    }

    #[test]
    fn the_rate_is_that_of_the_last_second() {
        let (begin, mut rate) = (Instant::now(), Rate::default());
        let rates = (0..20).map(|step| rate.add(begin + Duration::from_millis(200 * step), 100 * step));
        let rates: Vec<u64> = rates.collect();
        assert_eq!((rates[0], rates[1], rates[19]), (0, 500, 500));
        assert_eq!(rate.add(begin + Duration::from_secs(9), 1900), 0);
        assert!(rate.0.len() < 20);
    }
}
