//! Signal handling: SIGTERM and SIGINT stop the node, and SIGHUP, SIGUSR1 and SIGUSR2 are ignored.

use anyhow::Result;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Returns a future that completes on SIGTERM or SIGINT or, if `supervised`, at the end of standard input.
pub(super) fn stop(supervised: bool) -> Result<impl Future<Output = ()>> {
    // With a SIGXFSZ handler, exceeding the file size limit fails the write instead of killing the process.
    let _heard = signal(SignalKind::from_raw(Signal::XFSZ.as_raw()))?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let (ended, input_ended) = oneshot::channel::<()>();
    if supervised {
        std::thread::Builder::new().name("supervisor".to_owned()).spawn(move || {
            let mut ignored = [0; 64];
            while std::io::Read::read(&mut std::io::stdin(), &mut ignored).is_ok_and(|read| read > 0) {}
            // Without a receiver, the node is already stopping.
            let _ = ended.send(());
        })?;
    }
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Ok(()) = input_ended => {}
        }
    })
}

/// Returns an endless future that logs and ignores the signals with which other daemons reload their settings
/// or reopen their logs.
pub(super) fn ignore_reload_signals() -> Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    let mut user_1 = signal(SignalKind::user_defined1())?;
    let mut user_2 = signal(SignalKind::user_defined2())?;
    Ok(async move {
        loop {
            let name = tokio::select! {
                Some(()) = hangup.recv() => "SIGHUP",
                Some(()) = user_1.recv() => "SIGUSR1",
                Some(()) = user_2.recv() => "SIGUSR2",
                else => std::future::pending().await,
            };
            tracing::info!(
                "ignoring {name}: settings are read at startup, and certificates are reloaded automatically"
            );
        }
    })
}
