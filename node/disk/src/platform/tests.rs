//! What the callers rely on, checked for this system's module and for the fallbacks.

use super::portable;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;

#[test]
fn pinned_thread_runs_on_an_allowed_processor() {
    let native = || {
        let allowed = super::allowed_processors();
        super::pin_thread(allowed.last().copied());
        allowed.contains(&super::current_processor())
    };
    let fallback = || {
        let allowed = portable::allowed_processors();
        portable::pin_thread(allowed.last().copied());
        allowed.contains(&portable::current_processor())
    };
    assert!(std::thread::spawn(native).join().unwrap());
    assert!(std::thread::spawn(fallback).join().unwrap());
}

#[test]
fn eviction_keeps_the_content() {
    for evict in [super::evict, portable::evict] {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"kept").unwrap();
        evict(&file).unwrap();
        let mut content = [0; 4];
        file.read_exact_at(&mut content, 0).unwrap();
        assert_eq!(&content, b"kept");
    }
}

#[test]
fn cached_read_never_reports_bytes_that_it_did_not_read() {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"0123456789").unwrap();
    for read_cached in [super::read_cached, portable::read_cached] {
        let mut target = [0; 4];
        assert!(read_cached(&file, &mut target, 2).is_err() || &target == b"2345");
        assert!(read_cached(&file, &mut target, 8).is_err());
    }
    assert_eq!(portable::read_cached(&file, &mut [0], 0).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn fallback_takes_no_further_error_for_corruption() {
    assert!(portable::CORRUPTION_ERRORS.iter().all(|error| super::CORRUPTION_ERRORS.contains(error)));
}
