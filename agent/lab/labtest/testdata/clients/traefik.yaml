# Traefik with the provider for its custom resources. Its own RBAC manifest names the ServiceAccount.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik-ingress-controller}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik}
spec:
  selector:
    matchLabels: {app: traefik}
  template:
    metadata:
      labels: {app: traefik}
    spec:
      serviceAccountName: traefik-ingress-controller
      containers:
        - name: traefik
          image: traefik:local
          command:
            - traefik
            - --providers.kubernetescrd
            - --entrypoints.web.address=:8000
            - --global.checknewversion=false
          readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: label}
spec:
  headers:
    customResponseHeaders: {X-Label: first}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: web}
spec:
  entryPoints: [web]
  routes:
    - kind: Rule
      match: Host(`web.localhost`)
      middlewares: [{name: label}]
      services: [{name: web, port: http}]
