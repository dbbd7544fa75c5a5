# Names for the servers. Names that end in .localhost need no DNS record, and get certificates from
# the cluster's local CA.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  annotations:
    skein.dev/tls: auto
spec:
  rules:
  - host: web.localhost
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: web, port: {number: 80}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: build
  annotations:
    skein.dev/tls: auto
spec:
  rules:
  - host: build.localhost
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: build, port: {number: 80}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: artifacts
  annotations:
    skein.dev/tls: auto
spec:
  rules:
  - host: artifacts.localhost
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: artifacts, port: {number: 80}}
