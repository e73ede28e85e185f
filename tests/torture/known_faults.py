"""The faults that Anser does not survive yet. The list must be empty by the release.

Each entry names a fault of `faults.py`, which is off unless `--known-faults` is given, or another option
names it. Whoever fixes the behaviour deletes its entry.
"""

KNOWN_FAULTS = {
    "early_leave": "A node can still join after `anser leave` has succeeded.",
    "wrong_issuer_clock": "A node adopts a certificate that is not valid yet, and locks out every client.",
}
