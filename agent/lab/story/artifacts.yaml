# The artifact server: stores build results under their SHA-256 digest.
#
# It uses no persistent volume. Each of the three replicas stores all artifacts in
# an emptyDir and copies them from the others, so one or two can fail at any time.
# If all three fail at once, the artifacts must be rebuilt.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: artifacts
spec:
  replicas: 3
  selector:
    matchLabels: {app: artifacts}
  progressDeadlineSeconds: 10      # a rollout that stalls for this long fails
  template:
    metadata:
      labels: {app: artifacts}
    spec:
      containers:
      - name: artifacts
        image: skein/demo:v1
        args: [artifacts, /data]
        env:
        - name: SIBLINGS           # address of the other replicas
          value: artifacts-each:8080
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:            # ready once it has synced with the others
          httpGet: {path: /healthz, port: http}
          periodSeconds: 1
        volumeMounts:
        - {name: data, mountPath: /data}
      volumes:
      - name: data
        emptyDir: {}
---
# A stable name and address for the ready replicas: http://artifacts
apiVersion: v1
kind: Service
metadata:
  name: artifacts
spec:
  selector: {app: artifacts}
  ports:
  - {port: 80, targetPort: http}
---
# A headless Service, which the replicas use to find each other.
apiVersion: v1
kind: Service
metadata:
  name: artifacts-each
spec:
  clusterIP: None
  selector: {app: artifacts}
  ports:
  - {port: 8080}
