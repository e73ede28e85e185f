"""The faults that Anser does not survive yet. The list must be empty by the release.

Each entry names a fault of `faults.py`, which is off unless `--known-faults` is given, or another option
names it. Whoever fixes the behaviour deletes its entry.
"""

KNOWN_FAULTS = {
    "damaging_power_failure": "After a power failure, a flipped bit in a recent log record silently undoes "
    "the later writes of that node.",
    "bit_rot_everywhere": "A flipped bit in the log of each node makes all of them quarantine their data.",
    "lost_file": "A node whose volume is missing or short reports that it is ready and in sync.",
    "early_leave": "A node can still join after `anser leave` has succeeded.",
    "wrong_issuer_clock": "A node adopts a certificate that is not valid yet, and locks out every client.",
}
