//! Who is connected, and how far a login has come. Decides which requests a connection may send; computes and sends
//! nothing itself.
//!
//! ```text
//!   SaslHandshake ─► chosen ─► SaslAuthenticate … ─► logged in ─► (lifetime over) ─► SaslHandshake, same user
//! ```

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use klamm_security::Principal;
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::scram::Challenge;
use klamm_wire::ApiKey;
use parking_lot::Mutex;

/// The session of one connection.
#[derive(Debug)]
pub(crate) struct Session {
    /// Whether clients must log in; if not, `user` is set from the start.
    has_login: bool,
    /// The client is a node, and may do everything.
    is_node: bool,
    user: OnceLock<User>,
    login: Mutex<Login>,
}

#[derive(Debug)]
struct User {
    principal: Principal,
    mechanism: Option<Mechanism>,
}

#[derive(Debug, Default)]
struct Login {
    step: Step,
    /// The client sends the messages of its login without a request around them, as before Kafka 1.0.
    is_raw: bool,
    /// The connection ends once the client has been told.
    is_refused: bool,
    /// When the client must log in again.
    expires: Option<Instant>,
}

/// What the next message of a login is.
#[derive(Debug, Default)]
pub(crate) enum Step {
    /// None is expected.
    #[default]
    None,
    First(Mechanism),
    Proof {
        mechanism: Mechanism,
        user: String,
        challenge: Challenge,
    },
    /// The client has been told that its token is refused, and now asks for the end of the login.
    TokenRefused,
}

/// Why a connection may not send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotAdmitted {
    #[error("a {0} request arrived before authentication")]
    NotLoggedIn(ApiKey),
    #[error("the session has expired, and the client has not reauthenticated")]
    Expired,
}

/// A login in the wrong moment, or as somebody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrongState;

impl Session {
    /// A session without a login.
    pub fn of(principal: Principal) -> Session {
        let session = Session::awaiting_login();
        let _ = session.user.set(User {
            principal,
            mechanism: None,
        });
        Session {
            has_login: false,
            ..session
        }
    }

    /// The session of a node of this cluster.
    pub fn of_node() -> Session {
        Session {
            is_node: true,
            ..Session::of(Principal::anonymous())
        }
    }

    pub fn awaiting_login() -> Session {
        Session {
            has_login: true,
            is_node: false,
            user: OnceLock::new(),
            login: Mutex::default(),
        }
    }

    /// Whoever has not logged in is anonymous.
    pub fn principal(&self) -> Principal {
        self.user
            .get()
            .map_or_else(Principal::anonymous, |user| user.principal.clone())
    }

    /// Whether the client is a node, to which no ACLs apply.
    pub fn is_node(&self) -> bool {
        self.is_node
    }

    /// Whether the client may do more than log in.
    pub fn is_open(&self) -> bool {
        self.user.get().is_some()
    }

    pub fn admits(&self, request: ApiKey, now: Instant) -> Result<(), NotAdmitted> {
        let logs_in = || {
            matches!(
                request,
                ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate
            )
        };
        if !self.has_login {
            Ok(())
        } else if !self.is_open() && !logs_in() {
            Err(NotAdmitted::NotLoggedIn(request))
        } else if self.login.lock().expires.is_some_and(|expires| now >= expires) && !logs_in() {
            Err(NotAdmitted::Expired)
        } else {
            Ok(())
        }
    }

    /// Whether the next frame is a message of a login, without a request around it.
    pub fn awaits_raw_message(&self) -> bool {
        self.has_login && {
            let login = self.login.lock();
            login.is_raw && !matches!(login.step, Step::None)
        }
    }

    /// Whether the next message of the login is a token, which may be long.
    pub fn awaits_token(&self) -> bool {
        matches!(self.login.lock().step, Step::First(Mechanism::OAuthBearer))
    }

    /// Whether a login has failed: the connection must end.
    pub fn is_refused(&self) -> bool {
        self.has_login && self.login.lock().is_refused
    }

    /// Whether a login may begin: as the first thing, or again in a session that expires.
    pub fn may_begin(&self) -> Result<(), WrongState> {
        let login = self.login.lock();
        let may_begin = matches!(login.step, Step::None) && (!self.is_open() || login.expires.is_some());
        if self.has_login && may_begin {
            Ok(())
        } else {
            Err(WrongState)
        }
    }

    pub fn begin(&self, mechanism: Mechanism, is_raw: bool) {
        let mut login = self.login.lock();
        login.step = Step::First(mechanism);
        login.is_raw = is_raw;
    }

    /// What the next message of the login is. The login ends here unless it is continued.
    pub fn take_step(&self) -> Step {
        std::mem::take(&mut self.login.lock().step)
    }

    pub fn go_on(&self, step: Step) {
        self.login.lock().step = step;
    }

    /// The login was successful. A connection keeps its user and its mechanism.
    pub fn open(&self, user: &str, mechanism: Mechanism, lifetime: Option<Duration>) -> Result<(), WrongState> {
        let new = User {
            principal: Principal::user(user),
            mechanism: Some(mechanism),
        };
        let user = self.user.get_or_init(|| User {
            principal: new.principal.clone(),
            mechanism: new.mechanism,
        });
        if (&user.principal, user.mechanism) != (&new.principal, new.mechanism) {
            return Err(WrongState);
        }
        self.login.lock().expires = lifetime.map(|lifetime| Instant::now() + lifetime);
        Ok(())
    }

    pub fn refuse(&self) {
        self.login.lock().is_refused = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFETIME: Duration = Duration::from_secs(60);

    #[test]
    fn a_client_first_logs_in() {
        let (session, now) = (Session::awaiting_login(), Instant::now());
        assert_eq!(session.principal(), Principal::anonymous());
        assert_eq!(session.admits(ApiKey::ApiVersions, now), Ok(()));
        let refused = Err(NotAdmitted::NotLoggedIn(ApiKey::Metadata));
        assert_eq!(session.admits(ApiKey::Metadata, now), refused);
        session.begin(Mechanism::Plain, true);
        assert!(session.awaits_raw_message() && session.may_begin().is_err());
        assert!(matches!(session.take_step(), Step::First(Mechanism::Plain)));
        session.open("alice", Mechanism::Plain, None).unwrap();
        assert!(session.is_open() && !session.awaits_raw_message());
        assert_eq!(session.principal().to_string(), "User:alice");
        assert_eq!(session.admits(ApiKey::Metadata, now), Ok(()));
        assert_eq!(session.may_begin(), Err(WrongState), "the session does not expire");
    }

    #[test]
    fn an_expired_session_goes_on_after_another_login_of_the_same_user() {
        let (session, now) = (Session::awaiting_login(), Instant::now());
        session.open("alice", Mechanism::Plain, Some(LIFETIME)).unwrap();
        assert_eq!(session.admits(ApiKey::Fetch, now), Ok(()));
        let later = Instant::now() + LIFETIME;
        assert_eq!(session.admits(ApiKey::Fetch, later), Err(NotAdmitted::Expired));
        assert_eq!(session.admits(ApiKey::SaslHandshake, later), Ok(()));
        assert_eq!(session.may_begin(), Ok(()));
        assert_eq!(session.open("bob", Mechanism::Plain, Some(LIFETIME)), Err(WrongState));
        session.open("alice", Mechanism::Plain, Some(2 * LIFETIME)).unwrap();
        assert_eq!(session.admits(ApiKey::Fetch, later), Ok(()));
    }

    #[test]
    fn a_listener_without_logins_refuses_them() {
        let session = Session::of(Principal::user("CN=alice"));
        assert!(session.is_open() && session.may_begin().is_err() && !session.awaits_raw_message());
        assert_eq!(session.admits(ApiKey::Fetch, Instant::now()), Ok(()));
        assert_eq!(session.principal().name(), "CN=alice");
    }
}
