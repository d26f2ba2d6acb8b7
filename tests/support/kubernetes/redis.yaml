# Redis with Sentinel in a common form: host names, no persistence, and a new pod asks who the primary is.
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: redis}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  replicas: 3
  serviceName: redis
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 999, runAsGroup: 999, seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: data, emptyDir: {}}]
      initContainers:
        - &common
          name: configure
          image: lab.invalid/redis:1
          volumeMounts: [{name: data, mountPath: /data}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          command:
            - sh
            - -c
            - |
              me=$(hostname).redis primary=redis-0.redis
              for n in 0 1 2; do
                found=$(timeout 2 redis-cli -h redis-$n.redis -p 26379 sentinel get-master-addr-by-name main | grep redis) && primary=$found
              done
              for name in $primary $me; do
                while nc -w 1 $name 1 2>&1 | grep -q "bad address"; do sleep 0.5; done
              done
              cat >/data/server.conf <<END
              protected-mode no
              save ''
              dir /data
              repl-diskless-sync-delay 0
              replica-announce-ip $me
              END
              [ $primary = $me ] || echo "replicaof $primary 6379" >>/data/server.conf
              cat >/data/sentinel.conf <<END
              sentinel resolve-hostnames yes
              sentinel announce-hostnames yes
              sentinel announce-ip $me
              sentinel monitor main $primary 6379 2
              sentinel down-after-milliseconds main 30000
              sentinel failover-timeout main 180000
              END
      containers:
        - <<: *common
          name: server
          command: [redis-server, /data/server.conf]
          ports: [{containerPort: 6379}]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 2}
        - <<: *common
          name: sentinel
          command: [redis-server, /data/sentinel.conf, --sentinel]
          ports: [{containerPort: 26379}]
