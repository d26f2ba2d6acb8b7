"""Every argument of `Service` is either understood or refused with the reason."""

from pathlib import Path
from typing import Any

import pytest

from stormcellar import Service

APP = ["app", "{port}"]


@pytest.mark.parametrize(("given", "seconds"), [("30s", 30), ("2m", 120), (1.5, 1.5), ("4", 4)])
def test_ready_s_takes_times(given: float | str, seconds: float) -> None:
    assert Service(APP, ready_s=given).ready_s == seconds


def test_shared_paths_become_absolute(tmp_path: Path) -> None:
    service = Service(APP, cwd=tmp_path, shared=["media/../uploads", Path("/srv/models")])
    assert service.shared == (tmp_path / "uploads", Path("/srv/models"))
    assert Service(APP).shared == ()


@pytest.mark.parametrize(
    ("option", "value"),
    [
        *[("ready_s", value) for value in ("soon", 0, -1, None, True, float("nan"))],
        *[("shared", value) for value in ("uploads", Path("uploads"), [""], [3], None)],
        *[("env", value) for value in (["A=1"], {"A": None}, {"A=1": ""}, {"n1": {"A": "1"}})],
        *[("nodes", value) for value in ("3", 2.0, True, [1, 2])],
        *[("clients", value) for value in ("n1", 1, [1])],
        *[("supervised", value) for value in ("n1", True)],
        *[("prepare", value) for value in ("app migrate", Path("migrate.py"), [["a"], "b"], ["a", ["b"]])],
        *[("cwd", value) for value in ("no-such-directory", 3)],
    ],
)
def test_wrong_argument_is_named(option: str, value: Any) -> None:
    with pytest.raises(ValueError, match=f"^{option}"):
        Service(APP, **{option: value})


@pytest.mark.parametrize("program", [Path("app.py"), ["app", None], object()])
def test_wrong_program_is_refused(program: Any) -> None:
    with pytest.raises(ValueError, match=r"^argv"):
        Service(program)
