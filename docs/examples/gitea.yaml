# Gitea with its built-in database.
#
#   skein apply -f gitea.yaml
#   skein exec deploy/gitea -- gitea admin user create --admin --username me --email me@example.com --random-password
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: gitea
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gitea
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: gitea}
  template:
    metadata:
      labels: {app: gitea}
    spec:
      securityContext:
        fsGroup: 1000 # lets the image's user write to the volume
      containers:
      - name: gitea
        image: gitea/gitea:1.25-rootless
        env:
        - {name: GITEA__security__INSTALL_LOCK, value: "true"} # disable the public setup page
        - {name: GITEA__service__DISABLE_REGISTRATION, value: "true"}
        ports:
        - {name: http, containerPort: 3000}
        - {name: ssh, containerPort: 2222}
        readinessProbe:
          httpGet: {path: /api/healthz, port: http}
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: data, mountPath: /var/lib/gitea, subPath: data}
        - {name: data, mountPath: /etc/gitea, subPath: config} # holds the keys generated at first start
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: gitea}
---
apiVersion: v1
kind: Service
metadata:
  name: gitea
spec:
  type: LoadBalancer
  selector: {app: gitea}
  ports:
  - {name: http, port: 3000, targetPort: http}
  - {name: ssh, port: 2222, targetPort: ssh}
