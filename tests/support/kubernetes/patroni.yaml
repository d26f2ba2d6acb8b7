# Patroni with Kubernetes as its store, behind a Service for the primary's label. databases.py fills in the <WORDS>.
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: patroni}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: patroni}
rules: [{apiGroups: [""], resources: [configmaps, pods], verbs: [create, get, list, patch, update, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: patroni}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: patroni}
subjects: [{kind: ServiceAccount, name: patroni}]
---
{apiVersion: v1, kind: Service, metadata: {name: primary}, spec: {selector: {app: pg, role: master}, ports: [{port: 5432}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: pg}, spec: {maxUnavailable: 1, selector: {matchLabels: {app: pg}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: pg}
spec:
  replicas: 3
  serviceName: pg
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: pg}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  template:
    metadata: {labels: {app: pg, cluster-name: pg}}
    spec:
      serviceAccountName: patroni
      securityContext: {runAsNonRoot: true, runAsUser: 999, runAsGroup: 999, seccompProfile: {type: RuntimeDefault}}
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: pg}}}]}}
      containers:
        - name: patroni
          image: lab.invalid/patroni:1
          imagePullPolicy: Never
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 5, timeoutSeconds: 5}
          ports: [{containerPort: 5432}, {containerPort: 8008}]
          volumeMounts: [{name: data, mountPath: /data}]
          env:
            - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - name: PATRONI_CONFIGURATION
              value: |
                scope: pg
                name: $(NAME)
                kubernetes: {namespace: $(NAMESPACE), labels: {app: pg}}
                restapi: {listen: "0.0.0.0:8008", connect_address: "$(IP):8008"}
                watchdog: {mode: "off"}
                bootstrap: {dcs: <DCS>, initdb: [data-checksums, no-sync, {encoding: UTF8}]}
                postgresql:
                  listen: 0.0.0.0:5432
                  connect_address: $(IP):5432
                  data_dir: /data/pg
                  bin_dir: <PROGRAMS>
                  pgpass: /tmp/pgpass
                  basebackup: {checkpoint: fast}
                  parameters: {unix_socket_directories: /tmp}
                  pg_hba: [host all all all md5, host replication all all md5]
                  authentication: {superuser: {username: postgres, password: <PASSWORD>}, replication: {username: standby, password: <PASSWORD>}}
