# Three nodes of the store, which serve Redis' clients. Replace the image with one in which you have installed
# the package, and run:
#
#   kubectl create secret generic store --from-literal=secret="$(openssl rand -hex 32)"
#   kubectl apply --filename store.yaml
#
# The nodes wait until you have founded their cluster, which you only do once:
#
#   kubectl exec store-0 -- kv found --node 127.0.0.1:7000 --cluster store --secret /secret/secret
#
# Clients use the Service `store`, with the password that this prints:
#
#   printf http | openssl dgst -r -sha256 -hmac "$SECRET" | cut -d' ' -f1
#
# A shared secret does not encrypt, so use certificates outside a lab (docs/store/security.md).
---
# The nodes find each other by these names, and must do so before any of them is ready.
apiVersion: v1
kind: Service
metadata: {name: store-nodes}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: store}}
---
# Every node takes writes, so this leads to all that are ready.
apiVersion: v1
kind: Service
metadata: {name: store}
spec: {selector: {app: store}, ports: [{name: redis, port: 6379}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: store}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: store}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  replicas: 3
  serviceName: store-nodes
  # No node is ready without a majority, so the first must not hold up the others.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: store}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: store}}
    spec:
      automountServiceAccountToken: false
      securityContext:
        {runAsNonRoot: true, runAsUser: 999, runAsGroup: 999, fsGroup: 999, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: store}}}
      volumes:
        - {name: secret, secret: {secretName: store, defaultMode: 0440}}
      containers:
        - name: node
          image: example.invalid/stormcellar
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          ports:
            - {name: nodes, containerPort: 7000}
            - {name: http, containerPort: 8000}
            - {name: redis, containerPort: 6379}
          # There is no liveness probe, because a restart does not help a node that has lost its majority.
          readinessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, timeoutSeconds: 2}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
          command: [sh, -c, 'echo "$CONFIG" >/tmp/node.toml && exec kv node --config /tmp/node.toml']
          env:
            - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - name: CONFIG
              value: |
                name = "$(NAME)"
                cluster = "store"
                data = "/data/node"
                allow_remote = true
                secret_file = "/secret/secret"
                listen = "0.0.0.0:7000"
                advertise = "$(NAME).store-nodes:7000"
                http = "0.0.0.0:8000"
                redis = "0.0.0.0:6379"
                redis_advertise = "$(NAME).store-nodes:6379"

                [peers]
                store-0 = "store-0.store-nodes:7000"
                store-1 = "store-1.store-nodes:7000"
                store-2 = "store-2.store-nodes:7000"
