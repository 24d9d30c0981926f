//! The quotas of one connection: which of them apply, how much thread time it has used, and how long it must pause.
//!
//! A new connection first waits for its client's remaining throttle time. A changed quota ends a pause within a second,
//! but the client may still wait for the time that it was told. Debt beyond the longest pause is forgiven.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::quota::{Kind, Quotas};
use klamm_security::Principal;
use klamm_wire::ApiKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Buckets;
use super::limiter::Limit;
use crate::context::Client;

/// A new connection has not been told a throttle time, so its wait must stay well below clients' request timeouts.
const INHERITED_PAUSE_MAX: Duration = Duration::from_secs(10);
/// A delivered record takes one request to acknowledge, and may take a renewal, each followed by an empty fetch.
const UNPAUSED_REQUESTS_PER_RECORD: u64 = 4;

pub(crate) struct Account {
    pub(super) buckets: Arc<Buckets>,
    principal: Principal,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `limits` caches the lookup of `client_id` in `quotas`.
    quotas: Arc<Quotas>,
    client_id: String,
    limits: BTreeMap<Kind, Limit>,
    /// The quotas whose buckets this connection has already used.
    joined: BTreeSet<Kind>,
    paused_until: Option<Instant>,
    /// ShareFetch acquires no records before this time. The first ShareFetch inherits the bucket's debt.
    withheld_until: Option<Instant>,
    /// How many more share requests are charged without a pause. The next delivery pays for them.
    unpaused_requests: u64,
    /// Set while the connection's task runs under a `request_percentage` quota.
    running_since: Option<Instant>,
    uncharged_time: Duration,
}

impl Account {
    /// Looks up the quotas for a request that has arrived, which may pause the connection. Nodes and logins are exempt.
    pub fn for_request(client: &Client, api: ApiKey, client_id: Option<&str>) -> Option<Arc<Account>> {
        let image = client.image();
        let is_unused = image.quotas().entities().is_empty() && client.account.get().is_none();
        let is_login = matches!(api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) || !client.session.is_open();
        if is_unused || is_login || client.session.is_node() {
            return None;
        }
        let account = client.account.get_or_init(|| {
            Arc::new(Account {
                buckets: client.shared.buckets.clone(),
                principal: client.principal(),
                state: Mutex::default(),
            })
        });
        account.refresh(image.quotas());
        account.begin(api, client_id.unwrap_or_default());
        Some(account.clone())
    }

    /// Applies changed quotas. A change to this connection's quotas ends its pause.
    pub fn refresh(&self, quotas: &Arc<Quotas>) {
        let mut state = self.state.lock();
        if !Arc::ptr_eq(&state.quotas, quotas) {
            state.quotas = quotas.clone();
            if self.look_up(&mut state) {
                (state.paused_until, state.withheld_until) = (None, None);
            }
        }
    }

    /// `None` if the connection may start requests.
    pub fn paused_until(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        state.paused_until.take_if(|until| *until <= Instant::now());
        state.paused_until
    }

    /// How much longer ShareFetch must acquire no records; `None` if it may acquire them now.
    pub fn withheld_for(&self) -> Option<Duration> {
        let until = self.state.lock().withheld_until?;
        Some(until.saturating_duration_since(Instant::now())).filter(|remaining| !remaining.is_zero())
    }

    /// The most that one fetch may return, so that a large fetch does not cause a long pause.
    pub fn fetch_bytes_max(&self) -> Option<usize> {
        self.limit(Kind::ConsumerByteRate).map(|limit| limit.burst() as usize)
    }

    /// Produce is charged on arrival, because requests are pipelined and `acks=0` has no response.
    pub fn charge_produce(&self, bytes: usize) {
        let mut state = self.state.lock();
        self.charge(&mut state, Kind::ProducerByteRate, bytes as f64);
        self.charge_time(&mut state);
    }

    /// Charges the records that a ShareFetch has acquired. Any debt delays the next delivery.
    pub fn charge_delivery(&self, records: u64, bytes: usize) {
        let mut state = self.state.lock();
        let earned = records.saturating_mul(UNPAUSED_REQUESTS_PER_RECORD);
        state.unpaused_requests = state.unpaused_requests.max(earned);
        let seconds = state.take_seconds();
        self.withhold(&mut state, Kind::RequestPercentage, seconds);
        self.withhold(&mut state, Kind::ConsumerByteRate, bytes as f64);
    }

    /// Charges a response that is ready, and returns its throttle time in milliseconds.
    pub fn charge_response(&self, api: ApiKey, bytes: usize) -> i32 {
        let mut state = self.state.lock();
        if api == ApiKey::Fetch {
            self.charge(&mut state, Kind::ConsumerByteRate, bytes as f64);
        }
        if matches!(api, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) && state.unpaused_requests > 0 {
            state.unpaused_requests -= 1;
            let seconds = state.take_seconds();
            self.debit(&state, Kind::RequestPercentage, seconds);
        } else if api != ApiKey::Produce {
            self.charge_time(&mut state);
        }
        let remaining = state
            .paused_until
            .map(|until| until.saturating_duration_since(Instant::now()));
        i32::try_from(remaining.unwrap_or_default().as_millis()).unwrap_or(i32::MAX)
    }

    pub(super) fn limit(&self, kind: Kind) -> Option<Limit> {
        self.state.lock().limits.get(&kind).copied()
    }

    pub(super) fn throttle(&self, kind: Kind, delay: Duration) {
        self.pause(&mut self.state.lock(), kind, delay);
    }

    fn begin(&self, api: ApiKey, client_id: &str) {
        let mut state = self.state.lock();
        if state.client_id != client_id {
            client_id.clone_into(&mut state.client_id);
            self.look_up(&mut state);
        }
        state.start_clock();
        self.join(&mut state, Kind::RequestPercentage);
        match api {
            ApiKey::Produce => self.join(&mut state, Kind::ProducerByteRate),
            ApiKey::Fetch => self.join(&mut state, Kind::ConsumerByteRate),
            ApiKey::ShareFetch if state.withheld_until.is_none() => {
                self.withhold(&mut state, Kind::ConsumerByteRate, 0.0);
            }
            _ => {}
        }
    }

    /// Returns whether the limits have changed.
    fn look_up(&self, state: &mut State) -> bool {
        let limits = Kind::ALL.into_iter().filter_map(|kind| {
            let applied = state.quotas.of_client(self.principal.name(), &state.client_id, kind)?;
            Some((kind, self.buckets.limit(kind, &applied)))
        });
        let limits = limits.collect();
        std::mem::replace(&mut state.limits, limits) != state.limits
    }

    /// A connection's first request waits for the bucket's existing debt, so that reconnecting does not end a pause.
    fn join(&self, state: &mut State, kind: Kind) {
        if let Some(&limit) = state.limits.get(&kind)
            && state.joined.insert(kind)
        {
            let delay = self
                .buckets
                .with_limiter(limit, |limiter, now| limiter.throttle_time(now, limit));
            self.pause(state, kind, delay.min(INHERITED_PAUSE_MAX));
        }
    }

    fn charge_time(&self, state: &mut State) {
        let seconds = state.take_seconds();
        self.charge(state, Kind::RequestPercentage, seconds);
    }

    fn charge(&self, state: &mut State, kind: Kind, amount: f64) {
        let delay = self.debit(state, kind, amount);
        self.pause(state, kind, delay);
    }

    fn withhold(&self, state: &mut State, kind: Kind, amount: f64) {
        let delay = self.debit(state, kind, amount);
        state.withheld_until = state.withheld_until.max(Some(Instant::now() + delay));
        if !delay.is_zero() {
            self.report(state, kind, delay);
        }
    }

    /// Takes `amount` from the bucket, and returns the time that repays the bucket's debt.
    fn debit(&self, state: &State, kind: Kind, amount: f64) -> Duration {
        state.limits.get(&kind).map_or(Duration::ZERO, |&limit| {
            self.buckets
                .with_limiter(limit, |limiter, now| limiter.charge(now, limit, amount))
        })
    }

    fn pause(&self, state: &mut State, kind: Kind, delay: Duration) {
        if !delay.is_zero() {
            state.paused_until = state.paused_until.max(Some(Instant::now() + delay));
            self.report(state, kind, delay);
        }
    }

    fn report(&self, state: &State, kind: Kind, delay: Duration) {
        self.buckets.metrics.throttled(kind, delay);
        if let Some(missed) = self.buckets.log.may_log() {
            let (user, client_id) = (self.principal.name(), format!("{:.249}", state.client_id));
            tracing::info!(
                quota = kind.key(),
                user,
                client_id,
                ?delay,
                missed,
                "throttling a client"
            );
        }
    }
}

impl State {
    /// The thread time since the previous call.
    fn take_seconds(&mut self) -> f64 {
        self.stop_clock();
        let used = std::mem::take(&mut self.uncharged_time);
        self.start_clock();
        used.as_secs_f64()
    }

    fn start_clock(&mut self) {
        if self.limits.contains_key(&Kind::RequestPercentage) {
            self.running_since.get_or_insert_with(Instant::now);
        }
    }

    fn stop_clock(&mut self) {
        if let Some(since) = self.running_since.take() {
            self.uncharged_time += since.elapsed();
        }
    }
}

/// Runs a connection's task, and measures how long it occupies its thread. Time spent waiting does not count.
pub(crate) async fn timed<T>(client: &Client, mut task: Pin<&mut impl Future<Output = T>>) -> T {
    poll_fn(|context| {
        if let Some(account) = client.account.get() {
            account.state.lock().start_clock();
        }
        let polled = task.as_mut().poll(context);
        if let Some(account) = client.account.get() {
            account.state.lock().stop_clock();
        }
        polled
    })
    .await
}
