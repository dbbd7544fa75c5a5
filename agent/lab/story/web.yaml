# The front end: serves a page that lists the builds, /artifacts/ and /build.
apiVersion: v1
kind: ConfigMap
metadata:
  name: web
data:                              # each key becomes an environment variable
  TITLE: What we have built
  ARTIFACTS: http://artifacts
  BUILD: http://build
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
        args: [web]
        envFrom:
        - configMapRef: {name: web}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /healthz, port: http}
          periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  type: NodePort                   # also opens a port on every node; see "skein get svc web"
  selector: {app: web}
  ports:
  - {port: 80, targetPort: http}
