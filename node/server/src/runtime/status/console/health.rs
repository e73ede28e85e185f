//! Classifies a partition by how many of its replicas are up.

/// The state of a partition, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    /// No replica is held or planned, as in a data centre that no keyspace uses.
    #[default]
    Absent,
    Replicated,
    /// Fully replicated, but not yet on its target members.
    Moving,
    /// Fewer replicas are up than it should have, but a majority is.
    UnderReplicated,
    /// Some replicas are up, but no majority.
    NoQuorum,
    Offline,
}

/// The replica counts of one replica set, or of its part in one data centre.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaCounts {
    pub(super) held: usize,
    /// The held replicas whose members are up.
    pub(super) up: usize,
    /// The replicas in the target placement.
    pub(super) wanted: usize,
    /// Whether the held and the wanted replicas differ.
    pub(super) is_moving: bool,
}

impl ReplicaCounts {
    pub(super) fn health(self) -> Health {
        let ReplicaCounts { held, up, wanted, is_moving } = self;
        if held == 0 && wanted == 0 {
            Health::Absent
        } else if held > 0 && up == 0 {
            Health::Offline
        } else if held > 0 && up <= held / 2 {
            Health::NoQuorum
        } else if up < held.max(wanted) {
            Health::UnderReplicated
        } else if is_moving {
            Health::Moving
        } else {
            Health::Replicated
        }
    }
}

impl Health {
    /// The states of a partition that has replicas, with their metric labels.
    pub(super) const LABELS: [(Health, &str); 5] = [
        (Health::Replicated, "replicated"),
        (Health::Moving, "moving"),
        (Health::UnderReplicated, "under_replicated"),
        (Health::NoQuorum, "no_quorum"),
        (Health::Offline, "offline"),
    ];

    /// The letter for this state in the console's document.
    pub(super) fn letter(self) -> char {
        match self {
            Health::Absent => '-',
            Health::Replicated => 'r',
            Health::Moving => 'm',
            Health::UnderReplicated => 'u',
            Health::NoQuorum => 'q',
            Health::Offline => 'o',
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_the_replicas_that_are_up() {
        let table = [
            (0, 0, 0, false, Health::Absent),
            (3, 3, 3, false, Health::Replicated),
            (3, 3, 3, true, Health::Moving),
            (3, 3, 2, true, Health::Moving),
            (3, 2, 3, true, Health::UnderReplicated),
            (2, 2, 3, true, Health::UnderReplicated),
            (0, 0, 3, true, Health::UnderReplicated),
            (3, 1, 3, false, Health::NoQuorum),
            (6, 3, 6, false, Health::NoQuorum),
            (1, 0, 1, false, Health::Offline),
        ];
        for (held, up, wanted, is_moving, expected) in table {
            let counts = ReplicaCounts { held, up, wanted, is_moving };
            assert_eq!(counts.health(), expected, "{counts:?}");
        }
    }
}
