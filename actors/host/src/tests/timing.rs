//! Tests that timeouts fire when due, neither early nor twice.

use super::*;

#[test]
fn first_timeout_fires_immediately_and_later_ones_when_due() {
    in_virtual_time(async {
        let fixture = Fixture::with(config(), Some(250), |_| false);
        advance_ms(1100).await;
        let fired = fixture.log.ticks_of("timeout");
        assert_eq!(fired.len(), 5, "{fired:?}");
        for (nth, tick) in fired.iter().enumerate() {
            let due = 250_000 * nth as u64;
            assert!((due..due + 10_000).contains(&tick.0), "{fired:?}");
        }
    });
}

#[test]
fn rescheduled_timeout_fires_at_its_latest_setting() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        advance_ms(1).await;
        for key in ["wake:500", "wake:100", "wake:300"] {
            fixture.actor.deliver(vec![ask(1, key)]);
            advance_ms(1).await;
        }
        advance_ms(2000).await;
        let fired = fixture.log.ticks_of("timeout");
        let [first, second] = fired.as_slice() else { panic!("{fired:?}") };
        assert!(first.0 < 1000 && (300_000..310_000).contains(&second.0), "{fired:?}");
    });
}

#[test]
fn always_due_timeout_does_not_busy_loop() {
    in_virtual_time(async {
        let fixture = Fixture::with(config(), Some(0), |_| false);
        advance_ms(1000).await;
        let fired = fixture.log.ticks_of("timeout").len();
        assert!((100..=2500).contains(&fired), "{fired}");
        fixture.actor.deliver(vec![ask(1, "a")]);
        fixture.sent(1).await;
    });
}

#[test]
fn timeouts_continue_after_a_restart() {
    in_virtual_time(async {
        let fixture = Fixture::with(config(), Some(100), |_| false);
        advance_ms(150).await;
        fixture.actor.deliver(vec![ask(1, "poison")]);
        advance_ms(1000).await;
        let lines = fixture.log.of_generation(1).len();
        assert!((8..=10).contains(&lines), "{lines}");
    });
}
