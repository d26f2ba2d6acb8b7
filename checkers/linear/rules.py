"""Step 4, the steps of a search: which calls may come next in a configuration, and which configurations are
redundant.

The rules that prune the search are proved below, under the names used in the comments.
docs/design/checkers.md defines required, optional, pure and blind calls.

*Configurations.* Number the required calls in the order of their ends. Let `p` (`next_return` in the code) be
the next call to return. The candidates for the next step are the calls that are open at the end of `p`, and
each of them has a bit in a mask.

A *configuration* consists of `p`, the open calls that have already been linearized, the state, and the
optional calls that have been used. The search is depth-first, and remembers the configurations that it has
visited. If it fails, the largest `p` that it reached marks the longest linearizable prefix.

*Outlines.* A blind call that is directly followed by another blind call leaves no trace, so there is no point
in trying all the places for it. The search therefore looks for an *outline* instead of a linearization. An
outline is a legal order of all the calls that are not blind, and of some blind ones. Every required blind
call that it leaves out must be *covered*, which means that a blind call of the outline is taken while that
call is open.

Outlines and linearizations are equivalent. To turn an outline into a linearization, insert each covered call
right before the call that covers it. For the other direction, go through a linearization from the back, and
remove each required blind call that is directly followed by a blind call that started before its end.

An open blind call is *free* if it has been covered and not taken, so the search may pass over it at its end.
Otherwise it is *due*, and must be taken at its end.

Suppose that an outline exists, and take one with the fewest optional calls, and among those with the fewest
blind calls. For each rule below, the argument turns this outline into one that the rule allows without making
it longer. So no rule can make the search miss all outlines.

*Pure.* If a required pure candidate is legal, it is taken at once, because moving it to the front changes no
state. The operation must really be pure, and not merely happen to keep the present state. For example, in
state 2, a `write 2` may have to wait until after a `write 3`.

*Twins.* Of several equal candidates, only the first to end is tried, or for optional calls the first to
start. Exchanging two of them respects real time, because whatever must follow the later one must also follow
the earlier one.

*Late.* A blind call `x` is only taken in two cases: (1) it is the call `p`, or (2) an open call that is not
blind is legal in the state that `x` leaves, and then such a call must come next. To see why this is enough,
let `y` be the call that follows `x` in the outline.

- If `y` is blind and had already started, it covers `x` and everything that `x` covers, so `x` can be
  dropped.
- If `y` had not started, then some call `q` that is not yet linearized ended before `y` started, and `q` does
  not lie between `x` and `y`. One possibility is that `q` is `x` itself, which is then the call `p` once the
  free calls have been passed over, so case (1) applies. The other is that `q` is blind and covered by `x`. Of
  all such calls, take the first to end, which is the call `p`. If it is due, it is taken in its own right
  under case (1), and `x` after it. If it is free, it is passed over. Either way `x` moves closer to `y`, so
  this process ends.
- If nothing follows `x`, all other required calls are done or free, so case (1) applies.
- Every remaining situation is case (2).

*Needed.* An optional call is only taken if the next call would be illegal without it, or would lead to
another state. The same goes for a free blind call while none is due. An outline that breaks this rule was not
the shortest.

*Looked at.* An optional call is dropped from the start if nobody could observe it, because every other
operation is either blind or illegal in the state that it leaves.

*Dominance.* A configuration is skipped if a better one has already been visited. The better one has the same
`p`, the same state and the same linearized non-blind calls. Its linearized blind calls, its due calls and its
optional calls are subsets of the other's, and it had either no condition on the next step or the same one. A
free call is better than one that is linearized or due, so every continuation of the worse configuration is
also a continuation of the better one.

By induction along the outline, the search visits each of the outline's configurations, or a better one.
Property tests compare the search, the sweep, the stream and the fast paths with brute force, on all models.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.checkers.linear.problem import Problem

Config = tuple[int, int, int, int, int, int]
"""A configuration, in the order in which it is unpacked:

next_return  the number of the required call that returns next. `~next_return` (below zero): the required
             steps were tried, and those to optional calls are left
done         the bits of the open calls that are linearized
free         the bits of the open blind calls that may be passed over, as another one can stand right
             behind them
state        the number of the state
used         the bits of the optional calls that took effect
condition    the kind of the next step: `ANY_CALL`, `NOT_BLIND`, or a state, in which the next call would be
             illegal or lead elsewhere

A plain tuple, as a search makes millions of them, and a NamedTuple takes longer to make and to read."""

NEXT_RETURN: Final = 0
STATE: Final = 3
USED: Final = 4
"""Indices, for code that needs only one of the fields."""

ANY_CALL: Final = -1
NOT_BLIND: Final = -2
"""The last step was a blind call, so one that is not blind must observe it."""


def beginning_of(problem: Problem) -> Config:
    """The configuration before the first call."""
    return 0, 0, 0, problem.initial, 0, ANY_CALL


class Rules:
    """`seen`: the visited configurations, without the parts in which one configuration can be better than
    another."""

    def __init__(self, problem: Problem) -> None:
        self.problem = problem
        self.seen: dict[int | tuple[int, int], tuple[int, ...]] = {}

    def settle(self, config: Config) -> Config:
        """Linearizes legal pure calls (rule "pure"), and passes the returns of linearized calls."""
        problem = self.problem
        bits, pures = problem.bits, problem.pures
        next_return, done, free, state, used, condition = config
        row = problem.table.rows[state]
        last = len(problem.required)
        while next_return < last:
            for bit, kind in pures[next_return]:
                if not done & bit and row[kind] >= 0:
                    done |= bit
                    condition = ANY_CALL
            bit = bits[next_return]
            if done & bit:
                done ^= bit
            else:
                break
            next_return += 1
        return next_return, done, free, state, used, condition

    def dominated(self, config: Config) -> bool:
        """Whether this settled configuration, or a better one, was visited before (rule "dominance"); if not,
        it is recorded."""
        problem = self.problem
        next_return, done, free, state, used, condition = config
        last = len(problem.required)
        blind = problem.blind_bits[next_return] if next_return < last else 0
        width = problem.width
        burden = (used << width | done & blind) << width | (blind & ~done & ~free)
        key = (state * (last + 1) + next_return) << width | done & ~blind
        seen = self.seen.get(key)
        if seen is not None:
            for other in seen:
                if other & burden == other:
                    return True
        place: int | tuple[int, int] = key
        if condition != ANY_CALL:
            place = (key, condition)
            seen = self.seen.get(place)
            if seen is not None:
                for other in seen:
                    if other & burden == other:
                        return True
        if seen is None:
            self.seen[place] = (burden,)
        else:
            self.seen[place] = (*[other for other in seen if other & burden != burden], burden)
        return False

    def required(self, config: Config) -> list[Config]:
        """The steps to required calls, that to the first one to return last; and one to the optional
        calls."""
        problem = self.problem
        next_return, done, free, state, used, condition = config
        rows = problem.table.rows
        row = rows[state]
        choices: list[Config] = []
        tried: list[int] = []
        for bit, kind in problem.others[next_return]:
            if done & bit or kind in tried:
                continue  # rule "twins": of equal calls, the one that returns first
            tried.append(kind)
            after = row[kind]
            if after < 0 or (condition >= 0 and rows[condition][kind] == after):
                continue  # rule "needed": else the call before it could be left out
            choices.append((next_return, done | bit, free, after, used, ANY_CALL))
        if problem.blinds[next_return]:
            choices += self._blind(config)
        if problem.crashed[next_return]:
            choices.append((~next_return, done, free, state, used, condition))
        choices.reverse()
        return choices

    def _blind(self, config: Config) -> list[Config]:
        """The blind calls to try: the one about to return, taken or passed over, and those that leave a
        state which another open call can observe (rule "late")."""
        problem = self.problem
        next_return, done, free, state, used, condition = config
        here = problem.bits[next_return]
        choices: list[Config] = []
        undone = problem.blind_bits[next_return] & ~done
        if condition == ANY_CALL:
            rows = problem.table.rows
            due = undone & ~free
            observers = self._observers(next_return, done, used)
            tried: list[int] = []
            for bit, kind in problem.blinds[next_return]:
                if done & bit or kind in tried:
                    continue
                tried.append(kind)
                after = rows[state][kind]
                needless = bool(free & bit) and not due
                if bit == here and (after == state or not free & bit):
                    choices.append((next_return, done | bit, undone ^ bit, after, used, ANY_CALL))
                    continue
                if bit == here or self._is_observed(observers, after, state if needless else -1):
                    then = state if needless else NOT_BLIND
                    choices.append((next_return, done | bit, undone ^ bit, after, used, then))
        if free & here and (condition != ANY_CALL or choices[0][STATE] != state):
            passed = (next_return, done | here, free ^ here, state, used, condition)
            choices.insert(0, passed)
        return choices

    def _observers(self, next_return: int, done: int, used: int) -> list[int]:
        """The kinds of calls that are not blind and could come next."""
        problem = self.problem
        found = [kind for bit, kind in problem.pures[next_return] if not done & bit]
        found += [kind for bit, kind in problem.others[next_return] if not done & bit]
        if problem.crashed[next_return]:
            started = (1 << problem.crashed[next_return]) - 1
            for kind, numbers in problem.optional_bits.items():
                if not problem.kind_is_blind[kind] and numbers & ~used & started:
                    found.append(kind)
        return found

    def _is_observed(self, observers: Sequence[int], after: int, state: int) -> bool:
        """Whether one of them is legal in state `after` and, unless `state` is -1, has another result
        there."""
        rows = self.problem.table.rows
        row = rows[after]
        for kind in observers:
            then = row[kind]
            if then >= 0 and (state < 0 or rows[state][kind] != then):
                return True
        return False

    def optional(self, config: Config) -> list[Config]:
        """The steps to optional calls; of equal ones, the earliest (rule "twins")."""
        problem = self.problem
        next_return, done, free, state, used, condition = config
        if next_return < 0:
            next_return = ~next_return
        rows = problem.table.rows
        row = rows[state]
        tried = [kind for bit, kind in problem.others[next_return] if not done & bit]
        tried += [kind for bit, kind in problem.blinds[next_return] if not done & bit]
        undone = problem.blind_bits[next_return] & ~done
        due = undone & ~free
        started = (1 << problem.crashed[next_return]) - 1
        observers = self._observers(next_return, done, used) if condition == ANY_CALL else []
        choices: list[Config] = []
        for kind, numbers in problem.optional_bits.items():
            unused = numbers & ~used & started
            if not unused or kind in tried:
                continue
            bit = unused & -unused
            after = row[kind]
            if problem.kind_is_blind[kind]:
                if condition == ANY_CALL and self._is_observed(observers, after, -1 if due else state):
                    then = NOT_BLIND if due else state
                    choices.append((next_return, done, undone, after, used | bit, then))
            elif after >= 0 and after != state and not (condition >= 0 and rows[condition][kind] == after):
                choices.append((next_return, done, free, after, used | bit, state))
        choices.reverse()
        return choices
