"""The settings of a Compose service that a private copy may keep, because they stay within the project."""

from __future__ import annotations

from typing import Any, Final

from stormcellar.harness.cluster.containers.model import Service

_OF_PROGRAM: Final = """
    image build platform pull_policy pull_refresh_after command entrypoint working_dir user group_add init
    environment env_file labels label_file annotations healthcheck restart stop_signal stop_grace_period
    depends_on deploy scale profiles develop attach stdin_open tty post_start pre_stop runtime isolation
    read_only tmpfs configs secrets cap_drop security_opt userns_mode sysctls
"""
_OF_NETWORK: Final = "hostname domainname dns dns_opt dns_search expose links mac_address"
_LIMITS: Final = """
    cpus cpu_count cpu_percent cpu_period cpu_quota cpu_shares cpuset mem_limit mem_reservation mem_swappiness
    memswap_limit oom_score_adj pids_limit shm_size ulimits blkio_config storage_opt
"""
_OF_ISOLATION: Final = (
    "container_name volumes volumes_from networks network_mode ports extra_hosts provider use_api_socket"
)
"""`isolation.py` replaces or refuses those of their values that lead outside."""
HARMLESS: Final = frozenset(f"{_OF_PROGRAM} {_OF_NETWORK} {_LIMITS} {_OF_ISOLATION}".split())

_CAPABILITIES: Final = """
    AUDIT_WRITE CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL MKNOD NET_ADMIN
    NET_BIND_SERVICE NET_BROADCAST NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT SYS_NICE SYS_PTRACE
    SYS_RESOURCE
"""
_LOCAL_LOGS: Final = ("json-file", "local", "k8s-file", "journald", "none")
_NAMESPACES: Final = ("private", "shareable", "none", "service", "container", "ns")
"""`isolation.py` refuses the last two, unless they are the project's own."""


def unknown_settings(service: Service) -> list[str]:
    """The keys of the settings that could affect the machine or other servers, for all we know."""
    return [key for key, value in service.items() if not _is_harmless(key, value)]


def _is_harmless(key: str, value: Any) -> bool:
    if not value or key.startswith("x-"):
        return True
    match key:
        case "cap_add":
            return {str(name).upper().removeprefix("CAP_") for name in value} <= {*_CAPABILITIES.split()}
        case "logging":
            return value.get("driver", "local") in _LOCAL_LOGS
        case "ipc" | "pid" | "cgroup":
            return str(value).partition(":")[0] in _NAMESPACES
    return key in HARMLESS
