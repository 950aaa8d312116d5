//! Records whose work a thread is doing, so that a crash can be attributed to a pipeline.

use std::cell::Cell;

thread_local! {
    static OWNER: Cell<Option<ThreadOwner>> = const { Cell::new(None) };
}

/// Identifies an object by its address. A running dataflow is identified by its [`Gauges`](crate::observe::gauge::Gauges).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadOwner(pub usize);

/// Restores the previous owner, also when the work unwinds.
struct PreviousOwner(Option<ThreadOwner>);

impl Drop for PreviousOwner {
    fn drop(&mut self) {
        OWNER.set(self.0);
    }
}

impl ThreadOwner {
    pub fn of<T>(owner: &T) -> ThreadOwner {
        ThreadOwner(std::ptr::from_ref(owner).addr())
    }

    /// Returns the owner of the calling thread. It neither locks nor allocates, so a signal handler may call it.
    pub fn current() -> Option<ThreadOwner> {
        OWNER.get()
    }

    /// Runs `work` on behalf of this owner, unless the thread already has one.
    pub fn run<R>(self, work: impl FnOnce() -> R) -> R {
        let previous = PreviousOwner(OWNER.get());
        OWNER.set(previous.0.or(Some(self)));
        work()
    }
}
