"""Refuses an editable install that could not work. Built packages do not need this hook."""

from pathlib import Path

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class LinkCheck(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, object]) -> None:
        if version == "editable" and not Path(self.root, "src/stormcellar/harness").is_dir():
            raise SystemExit(
                "An editable install needs the symbolic links in src/stormcellar/, and this copy has none. "
                "Install without -e, or clone with: git clone -c core.symlinks=true"
            )
