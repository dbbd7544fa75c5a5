# Nextcloud with a MariaDB database. The first start takes a few minutes. Nextcloud accepts requests
# only for the names and addresses listed in "domains".
#
#   skein create secret generic nextcloud --random admin-password --random password --random root-password \
#     --from-literal domains="cloud.example.com 192.0.2.10"
#   skein apply -f nextcloud.yaml --timeout 10m
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: nextcloud
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: nextcloud-db
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 2Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: nextcloud-db
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: nextcloud-db}
  template:
    metadata:
      labels: {app: nextcloud-db}
    spec:
      terminationGracePeriodSeconds: 60
      containers:
      - name: mariadb
        image: mariadb:11.4
        args: [--transaction-isolation=READ-COMMITTED] # required by Nextcloud
        env:
        - name: MARIADB_ROOT_PASSWORD
          valueFrom:
            secretKeyRef: {name: nextcloud, key: root-password}
        - {name: MARIADB_DATABASE, value: nextcloud}
        - {name: MARIADB_USER, value: nextcloud}
        - name: MARIADB_PASSWORD
          valueFrom:
            secretKeyRef: {name: nextcloud, key: password}
        ports:
        - {name: mysql, containerPort: 3306}
        readinessProbe:
          exec:
            command: [healthcheck.sh, --connect, --innodb_initialized]
          timeoutSeconds: 5
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: data, mountPath: /var/lib/mysql}
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: nextcloud-db}
---
apiVersion: v1
kind: Service
metadata:
  name: nextcloud-db
spec:
  selector: {app: nextcloud-db}
  ports:
  - {name: mysql, port: 3306, targetPort: mysql}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: nextcloud
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: nextcloud}
  template:
    metadata:
      labels: {app: nextcloud}
    spec:
      containers:
      - name: nextcloud
        image: nextcloud:32-apache
        env:
        - {name: MYSQL_HOST, value: nextcloud-db}
        - {name: MYSQL_DATABASE, value: nextcloud}
        - {name: MYSQL_USER, value: nextcloud}
        - name: MYSQL_PASSWORD
          valueFrom:
            secretKeyRef: {name: nextcloud, key: password}
        - {name: NEXTCLOUD_ADMIN_USER, value: admin}
        - name: NEXTCLOUD_ADMIN_PASSWORD # used only at first start
          valueFrom:
            secretKeyRef: {name: nextcloud, key: admin-password}
        - name: NEXTCLOUD_TRUSTED_DOMAINS
          valueFrom:
            secretKeyRef: {name: nextcloud, key: domains}
        ports:
        - {name: http, containerPort: 80}
        readinessProbe:
          httpGet:
            path: /status.php
            port: http
            httpHeaders: [{name: Host, value: localhost}]
          timeoutSeconds: 5
        resources:
          requests: {cpu: 250m, memory: 512Mi}
          limits: {memory: 2Gi}
        volumeMounts:
        - {name: data, mountPath: /var/www/html}
      - name: cron # runs Nextcloud's background jobs
        image: nextcloud:32-apache
        command: [/cron.sh]
        resources:
          requests: {cpu: 10m, memory: 64Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: data, mountPath: /var/www/html}
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: nextcloud}
---
apiVersion: v1
kind: Service
metadata:
  name: nextcloud
spec:
  type: LoadBalancer
  selector: {app: nextcloud}
  ports:
  - {name: http, port: 8083, targetPort: http}
