"""The required effects of faults of disks and files; see tests/conformance/faults.py."""

from __future__ import annotations

from tests.conformance.scenarios import refused, survives
from tests.support.stage import Scenario

DISKS = (
    Scenario(
        "disks without room",
        (
            "n1 put k 1 all -> done",
            "n1 status disk_full -> False",
            "fill n1 n2 n3 -> effect",
            "n1 put j x*100000 quorum in 1 ~> disk-full",
            "n1 status disk_full -> True",
            "n4 get k all -> 1",
            "mend -> effect",
            "mend -> no effect",
            "n1 put j 2 all ~> done",
            "n1 status disk_full ~> False",
            "n4 get j all -> 2",
        ),
    ),
    Scenario(
        "one disk without room",
        (
            "fill n1 -> effect",
            "n1 put j x*100000 all in 1 ~> disk-full",
            "n2 status disk_full -> False",
            "n2 put k 1 quorum -> done",
            "mend -> effect",
            "n1 put j 1 all ~> done",
            "n1 status disk_full ~> False",
            "copies k ~> n1 n2 n3",
        ),
    ),
    Scenario(
        "a node that starts on a disk without room",
        (
            "n1 put k 1 all -> done",
            "fill n1 -> effect",
            "kill n1 -> effect",
            "n2 put k 2 quorum -> done",
            "start n1 -> effect|no effect",
            "mend -> effect|no effect",
            "n1 status serves ~> True",
            "n1 put j 1 all ~> done",
            "copies k ~> n1 n2 n3",
        ),
    ),
    Scenario(
        "slow disks",
        (
            "pace n1 put k 1 all -> measured",
            "slow n1 n2 n3 -> effect|no effect",
            "pace n1 put k 1 all -> slower",
            "mend -> effect",
            "mend -> no effect",
            "pace n1 put k 1 all ~> as before",
        ),
    ),
    survives("power-off"),
    Scenario(
        "the power fails before a change is acknowledged",
        (
            "n1 put k 1 all -> done",
            "slow n1 n2 n3 -> effect|no effect",
            "n1 put k 1 all -> done",  # nodes notice that their disks are slow
            "n1 put k 2 all -> lost & power-off n1 n2 n3 once busy -> effect",
            "mend -> effect|no effect",
            "start n1 n2 n3 -> effect",
            "n4 get k all -> 1|2",
            "copies k -> n1 n2 n3",
            "n1 put k 3 all -> done",
        ),
    ),
    Scenario(
        "the power of one node fails",
        (
            "boots n1 n2 -> recorded",
            "instances n1 -> recorded",
            "n1 put k 1 all -> done",
            'power-off n1 -> effect "lost"',
            *refused("n1"),
            "n2 put k 2 quorum -> done",
            "start n1 -> effect",
            "boots n1 -> higher",
            "boots n2 -> as before",
            "instances n1 -> as before",
            "copies k ~> n1 n2 n3",
        ),
    ),
)

DAMAGE = (  # a node that must rejoin may take longer than the time limit of a start
    Scenario(
        "records that cannot be read are repaired from the other copies",
        (
            *(f"n1 put k{number} {number} all -> done" for number in range(20)),
            "n1 scrub -> clean",
            "rot n1 -> effect",
            "survey -> no effect",
            "n2 scrub -> clean",
            "n1 scrub -> repaired",
            "survey -> effect",
            "n1 scrub -> clean",
            *(f"copies k{number} -> n1 n2 n3" for number in range(20)),
        ),
    ),
    Scenario(
        "bits that are flipped are found and repaired",
        (
            "instances n1 -> recorded",
            *(f"n1 put k{number} x*1000 all -> done" for number in range(20)),
            "flip n1 *.log 1000 -> effect",
            *refused("n1"),
            "n2 get k0 quorum -> " + "x" * 1000,
            "start n1 -> effect|no effect",
            "instances n1 ~> another",
            "n1 status serves ~> True",
            *(f"copies k{number} ~> n1 n2 n3" for number in range(20)),
        ),
    ),
    Scenario(
        "bits that are flipped in sorted tables are found and repaired",
        (
            "instances n1 -> recorded",
            *(f"n1 put k{number} x*1000 all -> done" for number in range(20)),
            "stop n1 -> effect",
            "start n1 -> effect",
            "flip n1 *.sst 1000 -> effect",
            "start n1 -> effect|no effect",
            "instances n1 ~> another",
            "n1 status serves ~> True",
            *(f"copies k{number} ~> n1 n2 n3" for number in range(20)),
        ),
    ),
)

# With gossip, the peers refuse a node that has gone back, but only if they have seen it get further.
GOING_BACK = (
    Scenario(
        "a log that lost its end is made up for by the other copies",
        (
            *(f"n1 put k{number} 1 all -> done" for number in range(5)),
            "truncate n1 *.log 100 -> effect",
            "start n1 -> effect|no effect",
            *(f"n4 get k{number} quorum -> 1" for number in range(5)),
            *(f"copies k{number} ~> n1 n2 n3" for number in range(5)),
        ),
    ),
    Scenario(
        "an old copy of all files is put back",
        (
            "n1 put k 1 all -> done",
            "snapshot n1 -> no effect",
            "n1 put k 2 all -> done",
            "restore-files n1 -> effect",
            "start n1 -> effect|no effect",
            "n4 get k quorum -> 2",
            "copies k ~> n1 n2 n3",
        ),
    ),
    Scenario(
        "chunks of files become what they were",
        (
            "n1 put j 1 all -> done",
            "snapshot n1 -> no effect",
            *(f"n1 put k{number} x*1000 all -> done" for number in range(20)),
            "roll-back n1 *.log 1.0 -> effect",
            "start n1 -> effect|no effect",
            "n1 status serves ~> True",
            "n4 get j quorum -> 1",
            *(f"copies k{number} ~> n1 n2 n3" for number in range(20)),
        ),
    ),
)
