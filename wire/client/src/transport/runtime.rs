//! The thread that runs the connections of a blocking client.

use super::CLOSE_TIMEOUT;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The runtime of a blocking client, on its own thread. Dropping this ends the thread.
pub(crate) struct RuntimeThread {
    pub runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl RuntimeThread {
    pub fn start() -> std::io::Result<RuntimeThread> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
        let (stop, stopped) = oneshot::channel();
        let thread = RuntimeThread { runtime: runtime.handle().clone(), _stop: stop };
        std::thread::Builder::new().name("anser-client".to_owned()).spawn(move || {
            runtime.block_on(async {
                let _dropped = stopped.await;
                tokio::time::sleep(CLOSE_TIMEOUT).await;
            });
        })?;
        Ok(thread)
    }
}
