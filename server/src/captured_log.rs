//! Log output for tests.

use parking_lot::Mutex;
use std::io::{self, Write};
use std::sync::Arc;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{fmt, registry};

/// Captures this thread's log output while `act` runs.
pub fn logged(act: impl FnOnce()) -> String {
    #[derive(Clone, Default)]
    struct LogCopy(Arc<Mutex<Vec<u8>>>);

    impl Write for LogCopy {
        fn write(&mut self, event: &[u8]) -> io::Result<usize> {
            self.0.lock().write(event)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let log = LogCopy::default();
    let of_layer = log.clone();
    let layer = fmt::layer().with_target(false).with_ansi(false).with_writer(move || of_layer.clone());
    tracing::subscriber::with_default(registry().with(layer), act);
    let bytes = log.0.lock().clone();
    String::from_utf8(bytes).expect("lines are texts")
}
