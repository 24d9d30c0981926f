//! Keeps the cluster metadata up to date. Each client has a task that sends the requests, on demand and at intervals.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::fetch::{MetadataQuery, ask_any};
use super::wanted::Wanted;
use super::{Cluster, LeaderHint};
use crate::client::ClientConfig;
use crate::error::{ConnectError, MetadataError, RequestError, SecurityError};
use crate::net::backoff::REFUSED_REST;
use crate::net::{HostPort, Pool};
use crate::runtime;

/// The shared metadata, and the state of the refresh task.
pub(crate) struct Keeper {
    config: ClientConfig,
    bootstrap: Vec<HostPort>,
    /// Used only for metadata, so that closing a silent connection affects no other requests.
    pool: Pool,
    /// Whether the client stays with the first cluster that answers.
    pins_cluster: bool,
    cluster: watch::Sender<Arc<Cluster>>,
    wake: Notify,
    /// Do not read `cluster` while holding this lock.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    wanted: Wanted,
    /// The broker to ask first.
    favourite: Option<HostPort>,
    failure: Option<Box<RequestError>>,
    /// How often no broker has answered.
    failures: u64,
    /// Since when no broker has answered.
    failing_since: Option<Instant>,
    /// The refresh task has ended along with its runtime.
    has_ended: bool,
}

/// Tells the waiting lookups when the refresh task is dropped.
struct Running(Arc<Keeper>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.state.lock().has_ended = true;
    }
}

impl Keeper {
    pub fn new(config: ClientConfig, bootstrap: Vec<HostPort>, pool: Pool, pins_cluster: bool) -> Keeper {
        Keeper {
            config,
            bootstrap,
            pool,
            pins_cluster,
            cluster: watch::Sender::new(Arc::new(Cluster::default())),
            wake: Notify::new(),
            state: Mutex::new(State::default()),
        }
    }

    /// The current metadata.
    pub fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster.borrow())
    }

    /// The metadata and all changes.
    pub fn watch(&self) -> watch::Receiver<Arc<Cluster>> {
        self.cluster.subscribe()
    }

    /// Requests a refresh. Calls before the next request are combined.
    pub fn refresh(&self) {
        self.wake.notify_one();
    }

    /// Adds a topic to the requests until its last user is removed. A new topic is requested at once.
    pub(super) fn add_user(&self, topic: &Arc<str>, may_create: bool) {
        let may_create = may_create && self.may_create(topic);
        let wanted = &mut self.state.lock().wanted;
        let is_new = wanted.add_user(topic, Instant::now());
        if may_create {
            wanted.allow_creation(topic);
        }
        if is_new || may_create {
            self.refresh();
        }
    }

    pub(super) fn remove_user(&self, topic: &str) {
        self.state.lock().wanted.remove_user(topic, Instant::now());
    }

    /// Keeps a topic that has a user in the requests for as long as the topic exists.
    pub fn pin(&self, topic: &str) {
        self.state.lock().wanted.pin(topic);
    }

    /// Lets the next request create a topic that has a user, if the topic is missing.
    pub fn allow_creation(&self, topic: &str) {
        if self.may_create(topic) {
            self.state.lock().wanted.allow_creation(topic);
            self.refresh();
        }
    }

    fn may_create(&self, topic: &str) -> bool {
        self.config.auto_create_topics && self.cluster().topic(topic).is_none()
    }

    /// Applies a leader hint from a broker.
    pub fn hint(&self, hint: LeaderHint) {
        self.change(|cluster| {
            cluster.apply_hint(hint);
        });
    }

    /// Changes the metadata, and tells those who watch them if they differ. Returns whether they do.
    fn change(&self, change: impl FnOnce(&mut Cluster)) -> bool {
        self.cluster.send_if_modified(|cluster| {
            let mut changed = (**cluster).clone();
            change(&mut changed);
            let news = changed != **cluster;
            if news {
                *cluster = Arc::new(changed);
            }
            news
        })
    }

    /// Waits until `found` returns a value for the current metadata. Requests refreshes until `timeout` has passed, or the
    /// brokers refuse this client.
    pub async fn wait_for<T>(
        &self,
        timeout: Duration,
        mut found: impl FnMut(&Cluster) -> Option<T>,
    ) -> Result<T, MetadataError> {
        let mut watch = self.watch();
        let (begin, failures) = (Instant::now(), self.state.lock().failures);
        let seek = async {
            loop {
                let now = Arc::clone(&watch.borrow_and_update());
                if let Some(value) = found(&now) {
                    return Ok(value);
                }
                if self.state.lock().has_ended {
                    return Err(MetadataError::Closed);
                }
                if let Some(refusal) = self.refusal(failures) {
                    return Err(MetadataError::NoBroker {
                        waited: begin.elapsed(),
                        cause: Some(refusal),
                    });
                }
                self.refresh();
                // Asks again even if nothing changes, because some brokers learn of new topics late.
                let _ = runtime::timeout(self.config.retry_backoff * 5, watch.changed()).await;
            }
        };
        match runtime::timeout(timeout, seek).await {
            Ok(outcome) => outcome,
            Err(_) => Err(MetadataError::NoBroker {
                waited: timeout,
                cause: self.state.lock().failure.take(),
            }),
        }
    }

    /// The last failure, if the brokers have refused this client since there were so many failures.
    fn refusal(&self, since: u64) -> Option<Box<RequestError>> {
        let state = self.state.lock();
        let failure = state.failure.as_ref().filter(|_| state.failures > since)?;
        failure.refusal().map(Box::new)
    }

    /// The refresh task. Runs until it is dropped.
    pub fn run(self: Arc<Keeper>) -> impl Future<Output = ()> {
        let running = Running(self);
        async move {
            let Running(keeper) = &running;
            keeper.keep_fresh().await;
        }
    }

    async fn keep_fresh(&self) {
        let mut insistence = Insistence::new(self.config.retry_backoff);
        loop {
            let idle_from = Instant::now();
            let woken = runtime::timeout(self.config.metadata_max_age, self.wake.notified()).await;
            let idle = idle_from.elapsed();
            let Some(satisfied) = self.ask(woken.is_ok()).await else {
                runtime::sleep(REFUSED_REST).await;
                continue;
            };
            let next = insistence.answered(idle, satisfied);
            if next.asks_again {
                self.refresh();
            }
            let outage = self.state.lock().failing_since.map(|since| since.elapsed());
            runtime::sleep(next.rest.max(outage.map(rest_during).unwrap_or_default())).await;
        }
    }

    /// Refreshes the metadata. `for_news` says that somebody requested it, so the metadata may be outdated. Returns
    /// false if a broker answered such a request without news, and `None` if the brokers refuse this client.
    async fn ask(&self, for_news: bool) -> Option<bool> {
        let (creatable, topics) = {
            let (cluster, wanted) = (self.cluster(), &mut self.state.lock().wanted);
            wanted.forget_unused(&cluster, Instant::now(), self.config.metadata_max_age);
            wanted.to_request()
        };
        let query = MetadataQuery {
            topics,
            creatable,
            timeout: self.config.request_timeout,
        };
        let answer = ask_any(&self.pool, self.candidates(), &query).await;
        match answer {
            Some(Ok((address, update))) => {
                tracing::debug!(%address, topics = update.topics.len(), "metadata received");
                if let Some(id) = update.cluster_id.as_ref().filter(|_| self.pins_cluster) {
                    self.pool.dialer().history.cluster_id.get_or_init(|| id.clone());
                }
                self.state.lock().wanted.answered(&query.creatable);
                let has_news = self.change(|cluster| {
                    let wanted = &self.state.lock().wanted;
                    cluster.topics.retain(|topic, _| wanted.contains(topic));
                    cluster.apply(update);
                });
                let satisfied = has_news || !for_news;
                let cluster = self.cluster();
                {
                    let mut state = self.state.lock();
                    state.favourite = Some(favourite_after(address, satisfied, &cluster));
                    (state.failure, state.failing_since) = (None, None);
                }
                let known = |address: &HostPort| cluster.brokers.values().any(|broker| broker.address() == *address);
                self.pool
                    .retain(|address| known(address) || self.bootstrap.contains(address));
                Some(satisfied)
            }
            Some(Err(failure)) => {
                let failure = self.explained(failure).await;
                tracing::debug!(%failure, "no broker answered the metadata request");
                let is_refusal = failure.security().is_some();
                {
                    let mut state = self.state.lock();
                    state.failure = Some(Box::new(failure));
                    state.failures += 1;
                    state.failing_since.get_or_insert_with(Instant::now);
                }
                if is_refusal {
                    return None;
                }
                self.refresh();
                Some(true)
            }
            None => Some(true),
        }
    }

    /// Finds out whether a broker ended the connection because it wants a login. Later that can't be the reason.
    async fn explained(&self, failure: RequestError) -> RequestError {
        if let RequestError::Lost { address, .. } = &failure
            && self.cluster().brokers.is_empty()
            && self.pool.dialer().lacks_login(address).await
        {
            let cause = ConnectError::insecure(address, SecurityError::LoginExpected);
            return RequestError::Connect(cause);
        }
        failure
    }

    /// The brokers to ask, in order: the favourite, the known brokers after it, then the bootstrap list. Each comes
    /// once.
    fn candidates(&self) -> Vec<HostPort> {
        let cluster = self.cluster();
        let mut candidates = beginning_with(self.state.lock().favourite.as_ref(), &cluster);
        for address in &self.bootstrap {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }
}

/// The wait between requests while no broker answers. It delays the recovery by a twentieth of the outage at most.
fn rest_during(outage: Duration) -> Duration {
    (outage / 20).min(REFUSED_REST)
}

/// The broker to ask first next time. If a broker had no news although some was expected, it may be outdated itself,
/// for example because it can't reach the controllers. Then the next broker gets its turn.
fn favourite_after(address: HostPort, satisfied: bool, cluster: &Cluster) -> HostPort {
    let next = beginning_with(Some(&address), cluster).into_iter().nth(1);
    match next {
        Some(next) if !satisfied => next,
        _ => address,
    }
}

/// The known brokers in order, starting with `first`. If `first` is not among them, it is added in front.
fn beginning_with(first: Option<&HostPort>, cluster: &Cluster) -> Vec<HostPort> {
    let mut in_turn: Vec<HostPort> = cluster.brokers.values().map(|broker| broker.address()).collect();
    if let Some(first) = first {
        match in_turn.iter().position(|address| address == first) {
            Some(place) => in_turn.rotate_left(place),
            None => in_turn.insert(0, first.clone()),
        }
    }
    in_turn
}

/// This many responses in a row without news are each followed by another request.
const REPEATS: u32 = 4;
/// The wait after the first response without news. It doubles with each further one.
const REST_FIRST: Duration = Duration::from_millis(2);
/// After this long without a refresh, the next one counts as a new search.
const CALM: Duration = Duration::from_secs(1);

/// Decides how long to wait between requests, and whether to repeat one without being asked to, by counting responses
/// without news. Brokers may learn of a new leader slightly after a client starts to look for it, so
/// the next request follows quickly, but only a few times.
#[derive(Debug)]
struct Insistence {
    /// The wait after a response with news, and the longest wait.
    interval: Duration,
    fruitless: u32,
}

/// What to do after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Next {
    rest: Duration,
    asks_again: bool,
}

impl Insistence {
    fn new(interval: Duration) -> Insistence {
        Insistence { interval, fruitless: 0 }
    }

    /// `idle` is the time without refreshes before the request. `satisfied` means that the response had news, or that
    /// none was expected.
    fn answered(&mut self, idle: Duration, satisfied: bool) -> Next {
        if idle >= CALM || satisfied {
            self.fruitless = 0;
        }
        if satisfied {
            return Next {
                rest: self.interval,
                asks_again: false,
            };
        }
        let doublings = self.fruitless.min(REPEATS);
        self.fruitless = self.fruitless.saturating_add(1);
        Next {
            rest: self.interval.min(REST_FIRST * (1 << doublings)),
            asks_again: self.fruitless <= REPEATS,
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::NodeId;

    use super::*;
    use crate::metadata::Broker;

    fn address(host: &str) -> HostPort {
        HostPort {
            host: host.to_owned(),
            port: 9092,
        }
    }

    fn cluster_of(hosts: &[&str]) -> Cluster {
        let brokers = hosts.iter().zip(1..).map(|(host, id)| Broker {
            id: NodeId(id),
            host: (*host).to_owned(),
            port: 9092,
            rack: None,
        });
        Cluster {
            brokers: brokers.map(|broker| (broker.id, broker)).collect(),
            ..Cluster::default()
        }
    }

    /// Otherwise, a client of a broker without access to the controllers would never learn of new leaders.
    #[test]
    fn who_has_no_news_is_not_asked_again_at_once() {
        let cluster = cluster_of(&["a", "b", "c"]);
        let next = |host, satisfied| favourite_after(address(host), satisfied, &cluster).host;
        assert_eq!(
            [next("a", true), next("c", true), next("elsewhere", true)],
            ["a", "c", "elsewhere"]
        );
        assert_eq!([next("a", false), next("b", false), next("c", false)], ["b", "c", "a"]);
        assert_eq!(next("elsewhere", false), "a");
        assert_eq!(favourite_after(address("a"), false, &cluster_of(&["a"])).host, "a");
        assert_eq!(favourite_after(address("a"), false, &cluster_of(&[])).host, "a");
    }

    /// If the first broker does not answer, the ones after it are asked next.
    #[test]
    fn the_others_are_asked_in_turn() {
        let cluster = cluster_of(&["a", "b", "c"]);
        let hosts = |first: Option<&str>| {
            let first = first.map(address);
            let in_turn = beginning_with(first.as_ref(), &cluster);
            in_turn
                .into_iter()
                .map(|address| address.host)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(hosts(None), "a b c");
        assert_eq!(hosts(Some("b")), "b c a");
        assert_eq!(hosts(Some("elsewhere")), "elsewhere a b c");
    }

    const AT_ONCE: Duration = Duration::ZERO;

    fn answers(insistence: &mut Insistence, idle: Duration, count: usize) -> Vec<(u128, bool)> {
        let answer = |number| insistence.answered(if number == 0 { idle } else { AT_ONCE }, false);
        let told = (0..count).map(answer);
        told.map(|next| (next.rest.as_millis(), next.asks_again)).collect()
    }

    #[test]
    fn the_first_answers_without_news_are_followed_by_questions_of_our_own() {
        let mut insistence = Insistence::new(Duration::from_millis(20));
        let all = [(2, true), (4, true), (8, true), (16, true), (20, false), (20, false)];
        assert_eq!(answers(&mut insistence, AT_ONCE, 6), all);
        let still_waiting = Duration::from_millis(100);
        assert_eq!(answers(&mut insistence, still_waiting, 1), [(20, false)]);
        assert_eq!(answers(&mut insistence, CALM, 2), all[..2], "a new search");
        let news = insistence.answered(AT_ONCE, true);
        assert_eq!((news.rest.as_millis(), news.asks_again), (20, false));
        assert_eq!(answers(&mut insistence, AT_ONCE, 6), all);
    }

    #[test]
    fn no_rest_is_longer_than_the_one_that_is_set() {
        let mut insistence = Insistence::new(Duration::from_millis(1));
        let rests = answers(&mut insistence, AT_ONCE, 100);
        assert!(rests.iter().all(|(rest, _)| *rest == 1));
    }
}
