"""Makes PHP keep the files of its sessions below `{data}`, where a journey restores them."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

SCANNED: Final = "PHP_INI_SCAN_DIR"
CHANGES_USER: Final = re.compile(r"fpm|apache|httpd")
"""The workers of these servers may run as another user, who cannot enter the run's directory."""
OF_PROJECTS: Final = ("*.php", "*/*.php", "*/*/*.php")

_SETTINGS: Final = """\
session.save_path = "{data}/php"
auto_prepend_file = "{data}/php/sessions.php"
"""
_HANDLER: Final = """\
<?php
// Overrides session_save_path() of the application, but not a handler of its own.
if (ini_get('session.save_handler') === 'files' && session_status() === PHP_SESSION_NONE) {
    session_set_save_handler(new class extends SessionHandler {
        public function open($path, $name): bool
        {
            return parent::open(__DIR__, $name);
        }

        public function validateId($id): bool
        {
            return is_file(__DIR__ . '/sess_' . basename($id));
        }
    }, false);
}

// The user's own auto_prepend_file still runs, in the global scope.
$stormcellarPrepended = (function () {
    $own = '';
    foreach ([php_ini_loaded_file(), ...explode(',', (string) php_ini_scanned_files())] as $file) {
        $file = trim((string) $file);
        if ($file && basename($file) !== 'stormcellar.ini') {
            $own = (@parse_ini_file($file) ?: [])['auto_prepend_file'] ?? $own;
        }
    }
    return $own;
})();
if ($stormcellarPrepended) {
    require $stormcellarPrepended;
}
"""
FILES: Final = {"php/stormcellar.ini": _SETTINGS, "php/sessions.php": _HANDLER}
"""By their paths below `{data}`."""


def may_be_php(commands: Iterable[str], project: Path) -> bool:
    """Any other application would only stumble over our files, if it lists its folder."""
    is_named = any("php" in command.lower() for command in commands)
    return is_named or any(any(project.glob(pattern)) for pattern in OF_PROJECTS)


def variables(start: str) -> dict[str, str]:
    """An empty entry in the list of folders stands for the one that PHP would scan by itself."""
    if CHANGES_USER.search(start):
        return {}
    return {SCANNED: f"{os.environ.get(SCANNED, '')}{os.pathsep}{{data}}/php"}
