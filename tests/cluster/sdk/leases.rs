//! Checks of leases: exclusion, renewal, expiry and fencing tokens.

use anser_client::{ErrorKind, KeyspaceHandle};
use anser_testkit::SOON;
use futures_util::future::join_all;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

pub async fn lease_has_one_holder_and_a_stable_token(locks: &KeyspaceHandle) {
    let request = locks.lease("job", HOUR).holder("worker");
    let tries = join_all((0..8).map(|_| request.try_acquire())).await;
    let mut leases: Vec<_> = tries.into_iter().filter_map(Result::unwrap).collect();
    assert_eq!(leases.len(), 1);
    let mut lease = leases.remove(0);
    let token = lease.token();
    for _ in 0..3 {
        let holder = locks.lease_holder("job").await.unwrap().unwrap();
        assert_eq!((holder.name.as_str(), holder.token, lease.token()), ("worker", token, token));
        lease.renew().await.unwrap();
    }
    assert!(HOUR / 2 < lease.remaining() && lease.remaining() < HOUR * 4 / 5);
    let error = request.acquire(Duration::from_millis(30)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Contended && error.is_retryable(), "{error}");
    let (released, next) = tokio::join!(lease.release(), request.acquire(SOON));
    released.unwrap();
    assert!(next.unwrap().token() > token);
}

pub async fn expired_holder_cannot_disturb_its_successor(locks: &KeyspaceHandle) {
    let mut old = locks.lease("brief", Duration::from_millis(200)).acquire(SOON).await.unwrap();
    let new = locks.lease("brief", HOUR).acquire(SOON).await.unwrap();
    assert!(old.remaining().is_zero() && old.token() < new.token());
    assert_eq!(old.hold(async {}).await.unwrap_err().kind(), ErrorKind::LeaseLost);
    assert_eq!(old.renew().await.unwrap_err().kind(), ErrorKind::LeaseLost);
    old.release().await.unwrap();
    assert_eq!(locks.lease_holder("brief").await.unwrap().unwrap().token, new.token());
}

pub async fn hold_renews_until_the_lease_is_removed(locks: &KeyspaceHandle) {
    // The first renewal is due after 1.6 s, and may then take 3.2 s.
    let mut lease = locks.lease("held", Duration::from_secs(6)).acquire(SOON).await.unwrap();
    let token = lease.token();
    let work = async {
        while locks.entry("held").await.unwrap().revision() == Some(token) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let holder = locks.lease_holder("held").await.unwrap();
        assert_eq!(holder.map(|holder| holder.token), Some(token), "the lease was not renewed");
        locks.delete("held").await.unwrap();
        tokio::time::sleep(SOON).await;
    };
    let error = lease.hold(work).await.unwrap_err();
    assert!(error.kind() == ErrorKind::LeaseLost && error.to_string().contains("removed"), "{error}");
    assert!(lease.remaining().is_zero());
}

pub async fn invalid_leases_are_refused(locks: &KeyspaceHandle) {
    locks.put("data", "precious").await.unwrap();
    assert_eq!(locks.lease("data", HOUR).acquire(SOON).await.unwrap_err().kind(), ErrorKind::Decode);
    for request in
        [locks.lease("free", Duration::ZERO), locks.lease("free", HOUR).margin(HOUR), locks.lease("", HOUR)]
    {
        assert_eq!(request.try_acquire().await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
