# Grafana and Prometheus, configured to monitor the cluster. The first two commands give Prometheus
# a token that can only read metrics. The third loads the dashboard, which is in docs/monitoring.
#
#   skein token create --role metrics --description prometheus -o json > token.json
#   skein create secret generic grafana --random password \
#     --from-literal token="$(jq -r .token token.json)" --from-literal ca.pem="$(jq -r .caPem token.json)"
#   skein create configmap grafana-dashboards --from-file grafana-dashboard.json
#   skein apply -f grafana.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: grafana
data:
  prometheus.yml: | # NODE is replaced with the address of this Pod's node
    scrape_configs:
    - job_name: skein
      scheme: https
      authorization: {type: Bearer, credentials_file: /etc/skein/token}
      tls_config: {ca_file: /etc/skein/ca.pem, server_name: skein}
      http_sd_configs:
      - url: https://NODE:7373/metrics/targets
        authorization: {type: Bearer, credentials_file: /etc/skein/token}
        tls_config: {ca_file: /etc/skein/ca.pem, server_name: skein}
  datasources.yml: |
    apiVersion: 1
    datasources:
    - {name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true}
  dashboards.yml: |
    apiVersion: 1
    providers:
    - {name: files, options: {path: /var/lib/grafana-dashboards}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: prometheus
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: grafana
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: prometheus
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: prometheus}
  template:
    metadata:
      labels: {app: prometheus}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext:
        fsGroup: 65534 # lets the image's user write to the volume
      containers:
      - name: prometheus
        image: prom/prometheus:v3.5.0
        command:
        - sh
        - -c
        - |
          sed "s/NODE/$NODE/" /etc/prometheus/skein/prometheus.yml >/prometheus/prometheus.yml &&
          exec prometheus --config.file=/prometheus/prometheus.yml --storage.tsdb.path=/prometheus --storage.tsdb.retention.time=30d
        env:
        - name: NODE
          valueFrom:
            fieldRef: {fieldPath: status.hostIP}
        ports:
        - {name: http, containerPort: 9090}
        readinessProbe:
          httpGet: {path: /-/ready, port: http}
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: data, mountPath: /prometheus}
        - {name: config, mountPath: /etc/prometheus/skein}
        - {name: access, mountPath: /etc/skein}
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: prometheus}
      - name: config
        configMap: {name: grafana}
      - name: access
        secret:
          secretName: grafana
          items:
          - {key: token, path: token}
          - {key: ca.pem, path: ca.pem}
---
apiVersion: v1
kind: Service
metadata:
  name: prometheus
spec:
  selector: {app: prometheus}
  ports:
  - {name: http, port: 9090, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: grafana
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: grafana}
  template:
    metadata:
      labels: {app: grafana}
    spec:
      securityContext:
        fsGroup: 472 # lets the image's user write to the volume
      containers:
      - name: grafana
        image: grafana/grafana:12.4.10
        env:
        - name: GF_SECURITY_ADMIN_PASSWORD # for the user admin; used only at first start
          valueFrom:
            secretKeyRef: {name: grafana, key: password}
        ports:
        - {name: http, containerPort: 3000}
        readinessProbe:
          httpGet: {path: /api/health, port: http}
        resources:
          requests: {cpu: 50m, memory: 128Mi}
          limits: {memory: 512Mi}
        volumeMounts:
        - {name: data, mountPath: /var/lib/grafana}
        - {name: config, mountPath: /etc/grafana/provisioning/datasources/datasources.yml, subPath: datasources.yml}
        - {name: config, mountPath: /etc/grafana/provisioning/dashboards/dashboards.yml, subPath: dashboards.yml}
        - {name: dashboards, mountPath: /var/lib/grafana-dashboards}
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: grafana}
      - name: config
        configMap: {name: grafana}
      - name: dashboards
        configMap: {name: grafana-dashboards, optional: true}
---
apiVersion: v1
kind: Service
metadata:
  name: grafana
spec:
  type: LoadBalancer
  selector: {app: grafana}
  ports:
  - {name: http, port: 3001, targetPort: http}
