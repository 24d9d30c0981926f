//! How far a shard must read the log before it may serve.
//!
//! During its leader epoch only this broker's coordinator writes to the partition. Once the high watermark has reached
//! the log end offset from when loading began, everything that was written before is therefore below it. The start of
//! the epoch would not be enough: an earlier shard of the same epoch may have appended records that are committed
//! later.

use klamm_types::Offset;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loading {
    position: Offset,
    log_end: Offset,
    /// The offset at which loading ends, once it is known.
    end: Option<Offset>,
}

impl Loading {
    /// Loading starts at `log_start`. `log_end` is the log end offset now, including uncommitted records.
    pub fn new(log_start: Offset, log_end: Offset) -> Loading {
        Loading {
            position: log_start,
            log_end,
            end: None,
        }
    }

    /// The offset to read next.
    pub fn position(&self) -> Offset {
        self.position
    }

    /// Everything below `position` has been read.
    pub fn read_to(&mut self, position: Offset) {
        self.position = position;
    }

    /// Whether the end is still unknown, so that the leader's high watermark must be requested.
    pub fn asks_for_end(&self) -> bool {
        self.end.is_none()
    }

    /// The high watermark that the leader reported.
    pub fn committed_to(&mut self, end: Offset) {
        if self.end.is_none() && end >= self.log_end {
            self.end = Some(end);
        }
    }

    /// Whether everything has been read.
    pub fn is_complete(&self) -> bool {
        self.end.is_some_and(|end| self.position >= end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loading_ends_where_the_log_ended_once_that_is_committed() {
        let mut loading = Loading::new(Offset(2), Offset(9));
        assert_eq!(loading.position(), Offset(2));
        loading.committed_to(Offset(7));
        assert!(loading.asks_for_end(), "an earlier shard left more than that");
        loading.read_to(Offset(7));
        assert!(!loading.is_complete());
        loading.committed_to(Offset(11));
        assert!(!loading.asks_for_end() && !loading.is_complete());
        loading.read_to(Offset(11));
        assert!(loading.is_complete());
    }

    #[test]
    fn an_empty_log_is_loaded_at_once() {
        let mut loading = Loading::new(Offset(0), Offset(0));
        assert!(!loading.is_complete(), "nobody has said what is committed");
        loading.committed_to(Offset(0));
        assert!(loading.is_complete());
    }
}
