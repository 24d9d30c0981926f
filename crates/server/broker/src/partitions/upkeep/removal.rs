//! Removes deleted files, on a thread of its own because nobody waits for them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use klamm_log::RemoveJob;
use klamm_types::chain;

use crate::partitions::state::directory::Directory;
use crate::space::Level;

/// How much longer than a piece the pause after it takes.
const RESTS: u32 = 9;
/// So that a disk that stood still once does not stop the removal for minutes.
const REST_MAX: Duration = Duration::from_millis(500);
/// If the next removal has been waiting for longer, more is deleted than removed.
const BEHIND_MIN: Duration = Duration::from_secs(30);
/// The least at half of the highest pace, which is 16 MiB/s; twice as much at a quarter of it, and so on.
const REST_MIN_SLOW: Duration = Duration::from_millis(250);

const SHORTAGE_PAUSE: Duration = Duration::from_secs(1);

impl Directory {
    /// Removes a folder that was marked deleted. If the broker stops first, the next start removes it.
    pub(crate) fn remove_folder(&self, path: &Path) {
        while !self.ends() && self.data.remove(path, &mut self.rests()) {
            std::thread::sleep(SHORTAGE_PAUSE);
        }
    }

    /// Removes the files of segments that retention has taken out of a log. If the broker stops first, the next start
    /// does.
    pub(crate) fn remove_segments(&self, remove: RemoveJob) {
        if !self.ends()
            && let Err(error) = remove.run(&mut self.rests())
        {
            tracing::warn!(error = chain(&error), "removing deleted segments failed");
        }
    }

    fn ends(&self) -> bool {
        self.threads.ending.load(Ordering::Relaxed)
    }

    /// After each piece of a large file, pauses for several times as long as the piece took, so that other syncs are not
    /// held up, unless space is short: a disk that is told to discard much at once may answer nobody for hundreds of
    /// milliseconds.
    fn rests(&self) -> impl FnMut() {
        let mut since = Instant::now();
        move || {
            if !self.ends() && self.space.level() == Level::Ample {
                let is_behind = self.threads.removals.longest_wait().is_some_and(|age| age > BEHIND_MIN);
                let slower = if is_behind {
                    1
                } else {
                    self.threads.background_pace.lock().part(self.clock.moment())
                };
                let rest = (since.elapsed() * RESTS).min(REST_MAX);
                std::thread::sleep(rest.max(REST_MIN_SLOW * (slower / 2)));
            }
            since = Instant::now();
        }
    }

    /// Removes a folder that no reader uses, such as one that an earlier run marked deleted.
    pub(crate) fn remove_leftover(self: &Arc<Self>, path: PathBuf) {
        let here = Arc::clone(self);
        self.threads.removals.submit_required(move || here.remove_folder(&path));
    }
}
