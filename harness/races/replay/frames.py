"""What the instruction at which a frame stands tells about it."""

from __future__ import annotations

from dis import opmap
from itertools import islice
from types import FrameType


def is_new(frame: FrameType) -> bool:
    """Takes the frame of a trace function's event `call`. False for a coroutine or generator that resumes."""
    return opmap["RESUME"] not in frame.f_code.co_code[: max(frame.f_lasti, 0) : 2]


def end_of_call(caller: FrameType) -> tuple[str, int, int]:
    """The file, the line and the column at which the call ends that this frame is making or awaiting."""
    _, line, _, column = next(islice(caller.f_code.co_positions(), caller.f_lasti // 2, None))
    return caller.f_code.co_filename, line or 0, column or 0
