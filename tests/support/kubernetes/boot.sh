#!/bin/bash
# Runs the lab of lab.py until its input ends. LAB is its folder, and TOOLS the folder that .ci/kubernetes has filled.
set -euo pipefail
: "${LAB:?}" "${TOOLS:?}" "${NODES:?}" "${FIRST_UID:?}"
export PATH=$TOOLS/bin:/usr/sbin:/usr/bin HOME=$LAB KUBECONFIG=$LAB/admin.conf KUBECACHEDIR=$LAB/cache
API=10.89.0.1 VOLUMES=12

until_ok() {
    for _ in $(seq 2400); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.1
    done
    echo "gave up on: $*" >&2
    exit 1
}
child_of() { until_ok grep -q . "/proc/$1/task/$1/children" && tr -d ' ' <"/proc/$1/task/$1/children"; }
has_own_users() { [ "$(readlink "/proc/$1/ns/user")" != "$(readlink /proc/self/ns/user)" ]; }

account() { # FILE USER GROUP
    local token
    token=$(openssl rand -hex 16)
    echo "$token,$2,$2,$3" >>tokens
    cat >"$1.conf" <<END
---
{apiVersion: v1, kind: Config, current-context: lab, users: [{name: user, user: {token: "$token"}}],
 clusters: [{name: lab, cluster: {server: "https://$API:6443", certificate-authority: $LAB/api.crt}}],
 contexts: [{name: lab, context: {cluster: lab, user: user}}]}
END
}

volumes() { # They stand in for a provisioner of local volumes.
    echo '---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
 volumeBindingMode: WaitForFirstConsumer,
 metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
    for node in $(seq -f node%g "$NODES"); do
        for number in $(seq $VOLUMES); do
            mkdir -m 777 "$node/volume$number"
            echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: $node-$number}, spec: {capacity: {storage: 10Gi},
 accessModes: [ReadWriteOnce], storageClassName: local, local: {path: $LAB/$node/volume$number},
 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions:
   [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]}}}}"
        done
    done
}

# The lab's root is a user without rights on this machine, so the kernel itself refuses the kubelet's writes to
# sysctls and cgroups. It would NOT refuse them if root were mapped to root.
keep() {
    unshare --user sleep 60 &
    local holder=$!
    until_ok has_own_users $holder
    for map in uid_map gid_map; do echo "0 $FIRST_UID 70000" >/proc/$holder/$map; done
    nsenter --target $holder --user unshare --net --mount --pid --ipc --uts --fork --kill-child --mount-proc \
        bash "$0" control <&0 &
    child_of $! >"$LAB/pid"
    kill $holder
    wait $! || true
    rm -rf "$LAB"
}

# This is the lab's first process. Its exit ends all others, and removes every mount, link and rule.
# The programs that carry `kubectl exec` get sessions of their own, because Linux shares a busy processor among
# sessions, and the relay would stall if all of them had one share.
control() {
    cd "$LAB"
    for mount in $(findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET); do
        mount -o remount,bind,ro "$mount"
    done
    mount -t tmpfs tmpfs /run
    ip link set lo up
    ip link add hub up type bridge
    ip address add $API/24 dev hub
    ip address add fd89::1/64 dev hub nodad
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=lab -keyout api.key \
        -out api.crt -addext "subjectAltName=IP:$API,IP:10.96.0.1,DNS:kubernetes.default.svc"
    account admin admin system:masters
    for node in $(seq -f node%g "$NODES"); do account "$node" "system:node:$node" system:nodes; done
    setsid etcd --data-dir etcd --unsafe-no-fsync >etcd.log 2>&1 &
    setsid kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $API --bind-address $API \
        --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode Node,RBAC \
        --service-account-key-file api.crt --service-account-signing-key-file api.key --service-account-issuer lab \
        --service-cluster-ip-range 10.96.0.0/16 --kubelet-preferred-address-types InternalIP --allow-privileged \
        >api.log 2>&1 &
    for n in $(seq "$NODES"); do
        mkdir "node$n"
        unshare --net --mount --pid --ipc --uts --fork --kill-child --mount-proc bash "$0" node "$n" >"node$n/log" 2>&1 &
        child_of $! >"node$n/pid"
        ip link add "node$n" master hub up type veth peer name eth0 netns "$(cat "node$n/pid")"
    done
    until_ok kubectl get --raw /readyz
    touch serving
    kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 --root-ca-file api.crt \
        --service-account-private-key-file api.key --flex-volume-plugin-dir "$LAB/flex" >controllers.log 2>&1 &
    kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0 >scheduler.log 2>&1 &
    printf '.:53 {\n bind %s\n kubernetes cluster.local in-addr.arpa {\n kubeconfig admin.conf lab\n }\n}\n' $API >Corefile
    coredns >dns.log 2>&1 &
    volumes | kubectl create --validate=false --filename - >&2
    until_ok kubectl wait --for=condition=Ready $(seq -f node/node%g "$NODES")
    until_ok kubectl get serviceaccount default
    echo ready
    read -r _ || true
}

# Each pod has an address of both families.
node() {
    local n=$1
    cd "$LAB/node$n"
    hostname "node$n"
    mount --make-rshared /
    mount -t tmpfs tmpfs /run
    for folder in /var/lib /var/log /opt /usr/libexec; do
        mkdir -p ".$folder"
        mount --bind ".$folder" $folder
    done
    until_ok ip link show eth0
    # These settings belong to the node's own network.
    echo 1 >/proc/sys/net/ipv4/ip_forward
    echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
    ip link set lo up
    ip link set eth0 up
    ip address add "10.89.0.1$n/24" dev eth0
    ip address add "fd89::1$n/64" dev eth0 nodad
    ip route add default via $API
    for other in $(seq "$NODES" | grep -vx "$n"); do
        ip route add "10.244.$other.0/24" via "10.89.0.1$other"
        ip route add "fd44:$other::/64" via "fd89::1$other"
    done
    iptables -t nat -A POSTROUTING -d $API -j MASQUERADE
    mkdir cni
    touch resolv.conf
    cat >cni/lab.conflist <<END
{"cniVersion": "0.4.0", "name": "lab", "plugins": [{"type": "ptp", "ipam": {"type": "host-local",
 "ranges": [[{"subnet": "10.244.$n.0/24"}], [{"subnet": "fd44:$n::/64"}]], "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]}}]}
END
    cat >containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "lab.invalid/pause:1"
  disable_cgroup = true
  disable_apparmor = true
  restrict_oom_score_adj = true
  cni = {bin_dir = "$TOOLS/bin", conf_dir = "$PWD/cni"}
END
    cat >kubelet.yaml <<END
---
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, featureGates: {KubeletInUserNamespace: true},
 cgroupsPerQOS: false, enforceNodeAllocatable: [], failSwapOn: false, failCgroupV1: false, localStorageCapacityIsolation: false,
 evictionHard: {memory.available: "0%"}, imageGCHighThresholdPercent: 100, resolvConf: $PWD/resolv.conf,
 clusterDNS: [$API], clusterDomain: cluster.local, containerRuntimeEndpoint: "unix:///run/containerd/containerd.sock",
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow}}
END
    setsid containerd --config containerd.toml >containerd.log 2>&1 &
    until_ok ctr version
    ctr --namespace k8s.io images import "$LAB/pause.tar"
    until_ok test -e "$LAB/serving"
    kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0 \
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 \
        --feature-gates KubeletInUserNamespace=true >proxy.log 2>&1 &
    setsid kubelet --config kubelet.yaml --kubeconfig "$LAB/node$n.conf" --node-ip "10.89.0.1$n" >kubelet.log 2>&1 &
    wait
}

"$@"
