# PostgreSQL. Pods in the same namespace can reach it at postgres:5432.
#
#   skein create secret generic postgres --random password
#   skein apply -f postgres.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: postgres
spec:
  accessModes: [ReadWriteOncePod] # prevents two servers from writing to the same files
  resources:
    requests: {storage: 5Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: postgres
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: postgres}
  template:
    metadata:
      labels: {app: postgres}
    spec:
      terminationGracePeriodSeconds: 120
      containers:
      - name: postgres
        image: postgres:18
        env:
        - name: POSTGRES_PASSWORD # for the user postgres; used only at first start
          valueFrom:
            secretKeyRef: {name: postgres, key: password}
        ports:
        - {name: postgres, containerPort: 5432}
        readinessProbe: # uses TCP, so that it fails while the database is being initialized
          exec:
            command: [pg_isready, --host=127.0.0.1, --username=postgres]
          timeoutSeconds: 5
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql}
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: postgres}
---
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector: {app: postgres}
  ports:
  - {name: postgres, port: 5432, targetPort: postgres}
