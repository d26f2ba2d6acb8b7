"""Says what each incident of a run has cost: each fault, and each outage or change of the leader without one.

    measure    `incidents`, the pure function that computes the rows; read it first
    rows       what it takes and what it returns
    injections the faults, by their times
    writes     the times without acknowledged writes
    leaders    who has led, and when a successor first acknowledged a write
    removals   the faults that took a leader away, by which a limit for failovers is judged
    losses     the incident to which each lost write belongs

Every figure comes from the acknowledgements and the samples. The node whose client has sent a request says
nothing about who has responded, so a figure that needs the responder is unknown without `via`.
"""
