# Nexus Repository. The first start takes a few minutes.
#
#   skein apply -f nexus.yaml --timeout 10m
#   skein exec deploy/nexus -- cat /nexus-data/admin.password
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: nexus
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: nexus
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: nexus}
  template:
    metadata:
      labels: {app: nexus}
    spec:
      terminationGracePeriodSeconds: 120 # time to close the database
      securityContext:
        fsGroup: 200 # lets the image's user write to the volume
      containers:
      - name: nexus
        image: sonatype/nexus3:3.89.1
        ports:
        - {name: http, containerPort: 8081}
        readinessProbe:
          httpGet: {path: /service/rest/v1/status, port: http}
          timeoutSeconds: 5
        resources:
          requests: {cpu: 500m, memory: 3Gi} # the JVM uses 2.7 GB
          limits: {memory: 6Gi}
        volumeMounts:
        - {name: data, mountPath: /nexus-data}
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: nexus}
---
apiVersion: v1
kind: Service
metadata:
  name: nexus
spec:
  selector: {app: nexus}
  ports:
  - {name: http, port: 8081, targetPort: http}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: nexus
  annotations:
    skein.dev/tls: auto
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600" # a proxy repository may download first
spec:
  rules:
  - host: nexus.internal # replace with your own name
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: nexus, port: {name: http}}
