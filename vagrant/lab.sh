#!/bin/sh
# Runs a command among Debian VMs on a machine without a libvirtd, and without hardware virtualisation if need be.
# Usage: lab.sh COMMAND [ARGUMENT...], as root. The command's STORMCELLAR_HOSTS is the file for `--nodes-file`; its
# exit code is lab.sh's. With no command: a shell. With --check: only whether it can start.
# STORMCELLAR_LOGS: an existing directory for the machines' consoles and libvirt's logs.
#
# Network, processes and mounts are namespaces of the lab's own: a libvirtd with its settings and images in memory,
# over which the machine's own are never seen. They end with the first process in them, which ends with this one;
# so nothing is left, however it ends. But new machines are saved with their memory, and later labs continue them.
# This script makes the namespaces, and starter/ starts the machines in them.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/stormcellar/vagrant
box=$cache/debian12.box
lab=/run/stormcellar # in the lab's own /run
logs=/run/stormcellar-logs
python=${STORMCELLAR_PYTHON:-$here/../.venv/bin/python}
command -v "$python" >/dev/null || python=python3

fail() { echo "$0: $1" >&2; exit 2; }

check() {
    [ "$(id -u)" = 0 ] || fail "the lab makes network namespaces and starts a libvirtd, for which it must be root: use sudo"
    missing=
    for need in vagrant:vagrant libvirtd:libvirt-daemon-system qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils \
        dnsmasq:dnsmasq-base virsh:libvirt-clients ip:iproute2 iptables:iptables ssh:openssh-client; do
        command -v "${need%:*}" >/dev/null || missing="$missing ${need#*:}"
    done
    dpkg-query --show vagrant-libvirt >/dev/null 2>&1 || missing="$missing vagrant-libvirt"
    [ -z "$missing" ] || fail "not installed:$missing; to install: apt-get install --no-install-recommends$missing"
    [ -e "$box" ] || fail "there is no box at $box: make vagrant-box builds it"
    [ -e "$here/store.tar.gz" ] || fail "the store is not packed for the hosts: make wheels does it"
}

cover_directories() { # so that the machine's own libvirt is never seen; starter/libvirt.py covers the others
    mount -t sysfs sysfs /sys # this network's interfaces
    (
        cd "${STORMCELLAR_LOGS:-.}" # which may be below /run, and then has no other name afterwards
        mount -t tmpfs -o mode=755 tmpfs /run
        mkdir "$logs"
        [ -z "${STORMCELLAR_LOGS:-}" ] || mount --no-canonicalize --bind . "$logs"
    )
    mkdir -p "$logs/libvirt"
    mount --bind "$logs/libvirt" /var/log/libvirt
    ip link set lo up
}

start_machines() {
    export VAGRANT_HOME="$lab/vagrant" VAGRANT_DOTFILE_PATH="$lab/machines" VAGRANT_CWD="$here"
    export VAGRANT_CHECKPOINT_DISABLE=1 VAGRANT_DEFAULT_PROVIDER=libvirt LIBVIRT_DEFAULT_URI=qemu:///system
    export STORMCELLAR_BOX=stormcellar/debian12 STORMCELLAR_CONSOLES="$logs"
    export STORMCELLAR_HOSTS="$lab/hosts" STORMCELLAR_KNOWN_HOSTS="$lab/known_hosts"
    PYTHONPATH=$here "$python" -B -P -m starter "$box" && return
    [ -z "${STORMCELLAR_LOGS:-}" ] || exit 2
    kept=$(mktemp -d -t stormcellar-lab-XXXXXX)
    cp -r "$logs/." "$kept"
    fail "the machines did not start; their consoles are in $kept"
}

check
[ "${1:-}" != --check ] || exit 0
if [ "${1:-}" = --inside ]; then # also started so by harness/hosts/netns/script.py, in namespaces of its own
    shift
    trap 'exit 130' INT TERM
    cover_directories
    start_machines >&2 # standard output is the command's
    "${@:-${SHELL:-sh}}" && code=0 || code=$?
    exit $code # not the shell's last command, which it would become: this process is the lab
fi

# ctrl-C reaches the command by itself, and this waits; a process in the background would ignore it.
setpriv --pdeathsig KILL env --default-signal=INT \
    unshare --net --mount --pid --fork --kill-child --mount-proc "$here/${0##*/}" --inside "$@" <&0 &
trap 'kill -KILL $!' TERM HUP
trap : INT
while :; do
    wait $! && code=0 || code=$?
    kill -0 $! 2>/dev/null || exit $code
done
