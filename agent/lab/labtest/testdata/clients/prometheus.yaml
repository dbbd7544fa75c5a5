apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - apiGroups: [""]
    resources: [nodes, nodes/metrics, nodes/proxy, pods, services, endpoints]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: prometheus}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  # The role endpointslice is absent because conda-forge's Prometheus 2.34 implements it with
  # discovery.k8s.io/v1beta1, which Kubernetes 1.25 removed.
  prometheus.yml: |
    global: {scrape_interval: 2s}
    scrape_configs:
      - job_name: cadvisor
        kubernetes_sd_configs: [{role: node}]
        metrics_path: /metrics/cadvisor
        scheme: https
        tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
        authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      - job_name: cadvisor-proxy
        kubernetes_sd_configs: [{role: node}]
        scheme: https
        tls_config: *tls
        authorization: *token
        relabel_configs:
          - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
          - source_labels: [__meta_kubernetes_node_name]
            target_label: __metrics_path__
            replacement: /api/v1/nodes/$1/proxy/metrics/cadvisor
      - job_name: pod
        kubernetes_sd_configs:
          - {role: pod, namespaces: &here {names: [prometheus]}, selectors: [{role: pod, label: app=web}]}
      - job_name: service
        kubernetes_sd_configs: [{role: service, namespaces: *here}]
      - job_name: endpoints
        kubernetes_sd_configs: [{role: endpoints, namespaces: *here}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      containers:
        - name: prometheus
          image: prometheus:local
          command: [prometheus, --config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
          readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 1}
          volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
      volumes: [{name: config, configMap: {name: prometheus}}, {name: data, emptyDir: {}}]
