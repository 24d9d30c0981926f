//! Sends a request's records in order, and limits the memory of the unacknowledged ones.
//!
//! Each record has its own timeout, so a long request could wait once for every window. After the first timeout, the
//! records for unwritable partitions therefore fail at once. If a later record times out too, the rest is not sent.

use std::collections::VecDeque;

use klamm_client::{Delivery, ProducerRecord};
use tokio::time::Instant;

use crate::Call;
use crate::call::Sent;
use crate::error::{Error, RETRIABLE};
use crate::limits::Size;
use crate::partitions::{Router, is_writable};

pub struct Pipeline<'a, F> {
    call: &'a Call,
    /// Gets the result of each record, in order.
    report: F,
    router: Router,
    window: VecDeque<Unacknowledged>,
    window_bytes: usize,
    first_timeout: Option<Instant>,
    has_given_up: bool,
}

struct Unacknowledged {
    sent: Sent,
    at: Instant,
    cost: usize,
}

impl<'a, F: FnMut(Result<Delivery, Error>)> Pipeline<'a, F> {
    pub fn new(call: &'a Call, report: F) -> Self {
        Pipeline {
            call,
            report,
            router: Router::default(),
            window: VecDeque::new(),
            window_bytes: 0,
            first_timeout: None,
            has_given_up: false,
        }
    }

    pub async fn push(&mut self, record: Result<ProducerRecord, Error>) {
        let cost = record.as_ref().map_or(Size::of_one(0), Size::of).cost();
        while self.window_bytes + cost > self.call.proxy.limits.window_bytes && self.resolve_oldest().await {}
        let sent = async { self.send(record?).await }.await;
        self.window.push_back(Unacknowledged {
            sent,
            at: Instant::now(),
            cost,
        });
        self.window_bytes += cost;
    }

    pub async fn finish(mut self) {
        while self.resolve_oldest().await {}
    }

    async fn send(&mut self, mut record: ProducerRecord) -> Sent {
        record.partition = self.router.partition(self.call, &record);
        let is_unwritable = |partition| !is_writable(&self.call.caller.image(), &record.topic, partition);
        if self.has_given_up || (self.first_timeout.is_some() && record.partition.is_some_and(is_unwritable)) {
            tokio::task::coop::consume_budget().await;
            return Err(Error::new(
                RETRIABLE,
                "not sent, because earlier records of the request have timed out",
            ));
        }
        let sent = self.call.send(record).await;
        self.has_given_up = sent.as_ref().is_err_and(|error| error.code == RETRIABLE);
        sent
    }

    /// Returns false if the window is empty.
    async fn resolve_oldest(&mut self) -> bool {
        let Some(Unacknowledged { sent, at, cost }) = self.window.pop_front() else {
            return false;
        };
        let result = self.call.delivery(sent).await;
        if result.as_ref().is_err_and(|error| error.is_timeout) {
            self.has_given_up |= at > *self.first_timeout.get_or_insert_with(Instant::now);
        }
        self.window_bytes -= cost;
        (self.report)(result);
        true
    }
}

/// Lets a write outlive a caller that disconnects, so that its memory stays reserved while the producer has the records.
pub async fn detached<T: Send + 'static>(
    write: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let stopping = |_| Error::new(RETRIABLE, "the node is stopping; the records may have been written");
    tokio::spawn(write).await.map_err(stopping)?
}
