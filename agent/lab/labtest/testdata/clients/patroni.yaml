# The test replaces the variables USE_ENDPOINTS and SELECTOR.
apiVersion: v1
kind: ServiceAccount
metadata: {name: db}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: db}
rules:
  - {apiGroups: [""], resources: [configmaps, endpoints], verbs: [get, list, watch, create, patch, update]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch, patch]}
  - {apiGroups: [""], resources: [services], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: db}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: db}
subjects: [{kind: ServiceAccount, name: db}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: $SELECTOR
  ports: [{name: postgresql, port: 5432}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yaml: |
    scope: db
    kubernetes:
      labels: {app: db}
      use_endpoints: $USE_ENDPOINTS
      ports: [{name: postgresql, port: 5432}]
    restapi: {listen: "0.0.0.0:8008"}
    bootstrap:
      dcs: {ttl: 20, loop_wait: 2, retry_timeout: 9}
      initdb: [no-sync]
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgresql
      pgpass: /data/pgpass
      parameters: {unix_socket_directories: /data}
      pg_hba: [local all all trust, host all all all trust, host replication all all trust]
      basebackup: {checkpoint: fast}
      remove_data_directory_on_diverged_timelines: true
      authentication:
        superuser: {username: postgres}
        replication: {username: replicator, password: unused}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  serviceName: db-config
  # Both members start at once and compete for the lock.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db, cluster-name: db}}
    spec:
      serviceAccountName: db
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers:
        - name: patroni
          image: patroni:3
          args: [/config/patroni.yaml]
          env:
            - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PATRONI_KUBERNETES_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
          readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 1}
          volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
      volumes: [{name: config, configMap: {name: patroni}}, {name: data, emptyDir: {}}]
