//! Tries several candidates, so that a silent one causes no long delay.
//!
//! After a failure the next candidate is tried at once. If an attempt takes long, the next one starts in parallel. The
//! first success wins, and the remaining attempts are dropped.

use std::future::Future;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::HostPort;
use crate::error::RequestError;
use crate::runtime::sleep_until;

/// Decides when to try which candidate. Pure: the caller passes the time.
#[derive(Debug)]
struct Turns<C> {
    waiting: std::vec::IntoIter<C>,
    hedge_delay: Duration,
    /// When to try the next candidate, if none has succeeded by then. `None`: at once.
    next_at: Option<Instant>,
}

impl<C> Turns<C> {
    fn new(candidates: Vec<C>, hedge_delay: Duration) -> Turns<C> {
        Turns {
            waiting: candidates.into_iter(),
            hedge_delay,
            next_at: None,
        }
    }

    /// The candidate to try now, if any.
    fn next(&mut self, now: Instant) -> Option<C> {
        if self.next_at.is_some_and(|at| at > now) {
            return None;
        }
        self.next_at = Some(now + self.hedge_delay);
        self.waiting.next()
    }

    /// Records a failed attempt, so that the next candidate is tried at once.
    fn failed(&mut self) {
        self.next_at = None;
    }

    /// When to call `next` again. `None` if all candidates were tried.
    fn wake_at(&self) -> Option<Instant> {
        self.next_at.filter(|_| self.waiting.len() > 0)
    }
}

/// Tries the candidates in order, each as soon as the previous one has failed or has taken longer than `hedge_delay`.
/// Returns the first success, or all failures in the order in which they happened.
pub(crate) async fn race<C, T, E, F>(
    candidates: Vec<C>,
    hedge_delay: Duration,
    attempt: impl Fn(C) -> F,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut turns = Turns::new(candidates, hedge_delay);
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        running.extend(turns.next(Instant::now()).map(&attempt));
        let wake_at = turns.wake_at();
        tokio::select! {
            Some(ended) = running.next() => match ended {
                Ok(success) => return Ok(success),
                Err(failure) => {
                    turns.failed();
                    failures.push(failure);
                }
            },
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {}
            else => return Err(failures),
        }
    }
}

/// How long to wait for a broker before the next one is asked as well.
pub(crate) const BROKER_HEDGE_DELAY: Duration = Duration::from_millis(150);

/// Sends a request that any broker can answer to the candidates in order, and waits for each of them as long as
/// `hedge_delay`. Returns the first success, or the last failure if all fail, or `None` if there are no candidates.
/// That one refuses this client is told rather than that another is down.
pub(crate) async fn ask_in_turn<T, F>(
    candidates: Vec<HostPort>,
    hedge_delay: Duration,
    ask: impl Fn(HostPort) -> F,
) -> Option<Result<T, RequestError>>
where
    F: Future<Output = Result<T, RequestError>>,
{
    match race(candidates, hedge_delay, ask).await {
        Ok(answer) => Some(Ok(answer)),
        Err(mut failures) => {
            let refusal = failures.iter().position(|failure| failure.security().is_some());
            let told = refusal.map(|index| failures.swap_remove(index));
            told.or_else(|| failures.pop()).map(Err)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEDGE_DELAY: Duration = Duration::from_millis(250);

    #[test]
    fn the_next_one_waits_for_silence_or_a_failure() {
        let begin = Instant::now();
        let at = |milliseconds| begin + Duration::from_millis(milliseconds);
        let mut turns = Turns::new(vec!["a", "b", "c", "d"], HEDGE_DELAY);
        assert_eq!((turns.next(at(0)), turns.next(at(0))), (Some("a"), None));
        assert_eq!((turns.wake_at(), turns.next(at(249))), (Some(at(250)), None));
        assert_eq!((turns.next(at(250)), turns.next(at(499))), (Some("b"), None));
        turns.failed();
        assert_eq!((turns.next(at(300)), turns.next(at(549))), (Some("c"), None));
        assert_eq!((turns.next(at(550)), turns.wake_at()), (Some("d"), None));
        turns.failed();
        assert_eq!((turns.next(at(600)), turns.wake_at()), (None, None));
    }

    #[tokio::test]
    async fn the_first_success_wins_over_who_is_silent() {
        let attempt = |candidate: u16| async move {
            match candidate {
                1 => std::future::pending().await,
                2 => Err(candidate),
                _ => Ok(candidate),
            }
        };
        assert_eq!(race(vec![1, 2, 3, 4], HEDGE_DELAY, attempt).await, Ok(3));
    }

    #[tokio::test]
    async fn if_all_fail_each_of_them_is_heard() {
        let attempt = |candidate: u16| async move { Err::<(), _>(candidate) };
        assert_eq!(race(vec![1, 2, 3], HEDGE_DELAY, attempt).await, Err(vec![1, 2, 3]));
        assert_eq!(race(vec![], HEDGE_DELAY, attempt).await, Err(vec![]));
    }

    #[tokio::test]
    async fn if_all_refuse_the_last_one_is_told() {
        let brokers = |count: u16| {
            let at = |port| HostPort {
                host: "h".to_owned(),
                port,
            };
            (1..=count).map(at).collect()
        };
        let ask = |broker: HostPort| async move {
            Err::<(), _>(RequestError::UnknownBroker {
                node: broker.port.into(),
            })
        };
        let answer = ask_in_turn(brokers(2), HEDGE_DELAY, ask).await.unwrap();
        assert!(
            matches!(answer, Err(RequestError::UnknownBroker { node: 2 })),
            "{answer:?}"
        );
        assert!(ask_in_turn(brokers(0), HEDGE_DELAY, ask).await.is_none());
    }
}
