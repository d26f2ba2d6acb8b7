"""The advice for a user whose program cannot be simulated."""

WAY_OUT = (
    "the same test works on real processes, so give pytest `--chaos-place local`, or `--chaos` instead of "
    "`--chaos-sim`, or use `--cluster local`"
)
"""Ends every message about something that the simulator cannot run."""
