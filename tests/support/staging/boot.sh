#!/bin/bash
# Boots the hosts whose roots are in DIRECTORY, and keeps them until its standard input is closed.
# usage: boot.sh DIRECTORY CGROUP NAME=ADDRESS...
set -eu
directory=$1 cgroup=$2
hierarchies=()
for hierarchy in /sys/fs/cgroup/systemd /sys/fs/cgroup/unified /sys/fs/cgroup; do
    [ ! -f $hierarchy/cgroup.procs ] || hierarchies+=("$hierarchy")
done

if [ $$ != 1 ]; then
    # The kernel removes all processes, mounts and links with these namespaces. Only the cgroups would stay.
    unshare --net --mount --pid --fork --kill-child --mount-proc bash "$0" "$@" || true
    for hierarchy in "${hierarchies[@]}"; do
        for _ in $(seq 100); do
            [ -d "$hierarchy/$cgroup" ] || break
            find "$hierarchy/$cgroup" -depth -type d -delete 2>/dev/null || sleep 0.1
        done
    done
    exit
fi

mount -t tmpfs tmpfs /run
ip link set lo up
ip link add br0 type bridge
ip address add 10.88.0.1/24 dev br0
ip link set br0 up
for host in "${@:3}"; do
    name=${host%=*}
    ip netns add "$name"
    ip link add "$name" type veth peer name eth0 netns "$name"
    ip link set "$name" master br0 up
    ip -n "$name" address add "${host#*=}/24" dev eth0
    ip -n "$name" link set eth0 up
    ip -n "$name" link set lo up
    mount --bind -o ro /usr "$directory/$name/usr"
    for program in "$directory"/opt/*; do
        [ -e "$program" ] || continue
        mkdir -p "$directory/$name/opt/${program##*/}"
        mount --bind -o ro "$program" "$directory/$name/opt/${program##*/}"
    done
    (
        for hierarchy in "${hierarchies[@]}"; do
            mkdir -p "$hierarchy/$cgroup/$name"
            echo 0 >"$hierarchy/$cgroup/$name/cgroup.procs"
        done
        export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_LOCK=0
        exec systemd-nspawn --quiet --boot --directory "$directory/$name" --machine "$name" --register=no \
            --keep-unit --link-journal=no --resolv-conf=off --timezone=off --console=passive \
            --capability=CAP_NET_ADMIN --network-namespace-path="/run/netns/$name" systemd.unit=multi-user.target
    ) </dev/null >&2 &
done
echo booting
read -r || true
