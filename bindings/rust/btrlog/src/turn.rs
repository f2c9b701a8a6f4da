//! Lets other tasks run during a series of calls of which none has to wait, such as a replay.

use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// It is short, because Tokio looks at its timers and sockets only after some sixty polls.
const LENGTH: Duration = Duration::from_micros(250);

/// The time for which a task has kept its thread.
#[derive(Clone, Copy, Default)]
pub(crate) struct Turn {
    began: Option<Instant>,
}

impl Turn {
    /// Gives way if the turn is over. The next poll is then ready, however late it comes.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        let now = Instant::now();
        if now - *self.began.get_or_insert(now) < LENGTH {
            return Poll::Ready(());
        }
        self.began = None;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
