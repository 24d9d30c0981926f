//! Logins with name and password at another port of the node, which doesn't speak Kafka. The stored users are the
//! same, and the settings may add the users of some listeners.
//!
//! Each request there brings the password again, and comparing it takes milliseconds. So who has just logged in is
//! remembered, as a keyed hash of the name, the password and what is stored of it: with another password, or once the
//! stored one changes, the hash is another.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_metadata::Image;
use klamm_security::Secret;
use klamm_security::sasl::scram::Credential;
use klamm_types::Moment;
use parking_lot::Mutex;
use ring::hmac;

use crate::LogLimit;
use crate::failed_logins::FailedLogins;
use crate::metrics::Metrics;
use crate::passwords::{Passwords, credentials, is_listed};
use crate::settings::PlainUsers;

/// How long a login is remembered.
const MEMORY: Duration = Duration::from_secs(60);
/// With more logins than this, the oldest is forgotten.
const LOGINS_MAX: usize = 1000;

/// Checks names and passwords.
pub struct Logins {
    passwords: Passwords,
    listed: Vec<PlainUsers>,
    recent: Mutex<RecentLogins>,
    failed: Mutex<FailedLogins>,
    metrics: Arc<Metrics>,
    log: LogLimit,
    started: Instant,
}

impl Logins {
    /// `listed`: users that are accepted besides the stored ones; `metrics`: where refused logins are counted.
    pub fn new(listed: Vec<PlainUsers>, metrics: Arc<Metrics>) -> Logins {
        Logins {
            passwords: Passwords::default(),
            listed,
            recent: Mutex::new(RecentLogins::new(rand::random())),
            failed: Mutex::default(),
            metrics,
            log: LogLimit::default(),
            started: Instant::now(),
        }
    }

    /// Whether a user has this password. A refusal is counted and logged, and comes later with each one for the same
    /// address.
    pub async fn is_right(&self, image: &Image, peer: SocketAddr, user: &str, password: Secret) -> bool {
        if self.listed.iter().any(|users| is_listed(users, user, &password)) {
            return true;
        }
        let (stored, now) = (credentials(image, user), self.now());
        let login = self.recent.lock().login(user, &password, &stored.credentials);
        if self.recent.lock().contains(&login, now) {
            return true;
        }
        let address = peer.ip();
        if self.passwords.is_right(address, user, stored, password).await {
            self.recent.lock().add(login, now);
            return true;
        }
        self.metrics.refused_logins.add(1);
        let wait = self.failed.lock().count(address, now);
        if let Some(missed) = self.log.may_log() {
            tracing::info!(%peer, user, missed, "password login refused");
        }
        tokio::time::sleep(wait).await;
        false
    }

    /// A user's stored credentials. They change with the password, and a deleted user has none.
    pub fn credentials(image: &Image, user: &str) -> Vec<Credential> {
        credentials(image, user).credentials
    }

    fn now(&self) -> Moment {
        Moment::default() + self.started.elapsed()
    }
}

/// See the module.
struct RecentLogins {
    key: hmac::Key,
    logins: BTreeMap<Login, Moment>,
}

/// The keyed hash of a login.
type Login = Vec<u8>;

impl RecentLogins {
    fn new(key: [u8; 32]) -> RecentLogins {
        RecentLogins {
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            logins: BTreeMap::new(),
        }
    }

    fn login(&self, user: &str, password: &Secret, stored: &[Credential]) -> Login {
        let mut hash = hmac::Context::with_key(&self.key);
        let keys = stored
            .iter()
            .flat_map(|credential| [&credential.salt[..], &credential.stored_key]);
        for part in [user.as_bytes(), password.reveal().as_bytes()].into_iter().chain(keys) {
            hash.update(&part.len().to_be_bytes());
            hash.update(part);
        }
        hash.sign().as_ref().to_vec()
    }

    fn contains(&self, login: &Login, now: Moment) -> bool {
        self.logins.get(login).is_some_and(|at| now.since(*at) < MEMORY)
    }

    fn add(&mut self, login: Login, now: Moment) {
        self.logins.retain(|_, at| now.since(*at) < MEMORY);
        if self.logins.len() >= LOGINS_MAX {
            let oldest = self.logins.iter().min_by_key(|(_, at)| **at);
            if let Some(oldest) = oldest.map(|(login, _)| login.clone()) {
                self.logins.remove(&oldest);
            }
        }
        self.logins.insert(login, now);
    }
}

#[cfg(test)]
mod tests {
    use klamm_security::sasl::scram::HashFunction;

    use super::*;

    fn stored(salt: &[u8]) -> Vec<Credential> {
        vec![Credential::of_nobody(HashFunction::Sha256, "alice", salt, &[])]
    }

    #[test]
    fn a_login_is_remembered_for_a_while_and_only_with_the_same_password() {
        let (mut recent, now) = (RecentLogins::new([7; 32]), Moment::default());
        let login =
            |recent: &RecentLogins, user, password, salt| recent.login(user, &Secret::new(password), &stored(salt));
        let alice = login(&recent, "alice", "right", b"1");
        recent.add(alice.clone(), now);
        assert!(recent.contains(&alice, now + MEMORY / 2) && !recent.contains(&alice, now + MEMORY));
        for (user, password, salt) in [
            ("bob", "right", b"1"),
            ("alice", "wrong", b"1"),
            ("alicer", "ight", b"1"),
            ("alice", "right", b"2"),
        ] {
            let other = login(&recent, user, password, salt);
            assert!(!recent.contains(&other, now), "{user} {password} {salt:?}");
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut recent = RecentLogins::new([7; 32]);
        let login = |number: usize| number.to_be_bytes().to_vec();
        for number in 0..2 * LOGINS_MAX {
            recent.add(login(number), Moment(number as u64));
        }
        assert_eq!(recent.logins.len(), LOGINS_MAX);
        assert!(recent.contains(&login(2 * LOGINS_MAX - 1), Moment(0)) && !recent.contains(&login(0), Moment(0)));
    }
}
