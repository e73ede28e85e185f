//! Decides when to announce `+switch-master`: once for each gateway that was ready, and no longer is.
//!
//! The loss of another gateway is announced too. A dead or isolated node cannot name its successor, and Jedis
//! moves only when some Sentinel does.

use super::peers::GatewayStatus;
use anser_model::NodeId;
use anser_proto::gateway::RedisAddress;
use std::collections::BTreeMap;

/// A gateway that is monitored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MonitoredGateway {
    /// Sorts first, since it is the preferred master.
    Own,
    Peer(NodeId),
}

/// The reachable gateways, each with its answer if there was one.
pub(super) type GatewaySurvey = BTreeMap<MonitoredGateway, Option<GatewayStatus>>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Switch {
    pub from: RedisAddress,
    pub to: RedisAddress,
}

/// The gateways that were ready, and whose loss has not been announced.
#[derive(Debug, Default)]
pub(super) struct Switches(BTreeMap<MonitoredGateway, RedisAddress>);

impl Switches {
    /// Returns the switches to announce. They wait while no gateway is ready. A late answer is no loss.
    pub fn update(&mut self, survey: &GatewaySurvey) -> Vec<Switch> {
        let ready = || {
            survey.iter().filter_map(|(gateway, answer)| {
                let answer = answer.as_ref().filter(|answer| answer.is_ready)?;
                Some((*gateway, answer.address.clone()))
            })
        };
        self.0.extend(ready());
        let Some((_, master)) = ready().next() else { return Vec::new() };
        let is_lost = |gateway: &MonitoredGateway| match survey.get(gateway) {
            Some(Some(answer)) => !answer.is_ready,
            Some(None) => false,
            None => true,
        };
        let lost = self.0.extract_if(.., |gateway, _| is_lost(gateway));
        lost.map(|(_, from)| Switch { from, to: master.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Letter N describes the gateway with port N, of which 0 is the own one: `r` is ready, `n` is not
    /// ready, `s` is silent, and `-` is unreachable.
    fn survey(letters: &str) -> GatewaySurvey {
        let entry = |(port, letter): (u8, char)| {
            let gateway =
                if port == 0 { MonitoredGateway::Own } else { MonitoredGateway::Peer(NodeId([port; 16])) };
            let address = RedisAddress { host: "host".to_owned(), port: port.into() };
            (gateway, (letter != 's').then_some(GatewayStatus { address, is_ready: letter == 'r' }))
        };
        (0..).zip(letters.chars()).filter(|(_, letter)| *letter != '-').map(entry).collect()
    }

    #[test]
    fn each_loss_is_announced_once_and_only_with_a_ready_master() {
        let mut switches = Switches::default();
        let steps: [(&str, &[(u16, u16)]); 8] = [
            ("rrn", &[]),
            ("rsn", &[]),
            ("r-r", &[(1, 0)]),
            ("r-r", &[]),
            ("n-r", &[(0, 2)]),
            ("rrr", &[]),
            ("n--", &[]),
            ("nr-", &[(0, 1), (2, 1)]),
        ];
        for (letters, expected) in steps {
            let announced = switches.update(&survey(letters));
            let ports: Vec<_> = announced.iter().map(|switch| (switch.from.port, switch.to.port)).collect();
            assert_eq!(ports, expected, "{letters}");
        }
    }
}
