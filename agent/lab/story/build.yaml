# The build server: packages the source that it receives and uploads the result to
# the artifact server. It is a single stateless replica. While it is down, build
# requests wait at the web server.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: build
spec:
  replicas: 1
  selector:
    matchLabels: {app: build}
  template:
    metadata:
      labels: {app: build}
    spec:
      containers:
      - name: build
        image: skein/demo:v1
        args: [build]
        env:
        - {name: ARTIFACTS, value: http://artifacts}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /healthz, port: http}
          periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata:
  name: build
spec:
  selector: {app: build}
  ports:
  - {port: 80, targetPort: http}
