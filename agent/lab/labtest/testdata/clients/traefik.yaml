# Traefik with the provider for its custom resources.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik-ingress-controller}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
  - {apiGroups: [traefik.io, discovery.k8s.io], resources: ["*"], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [configmaps, namespaces, nodes, secrets, services], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik-ingress-controller, namespace: default}]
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
