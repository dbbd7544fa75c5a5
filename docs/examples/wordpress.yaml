# WordPress with a MariaDB database.
#
#   skein create secret generic wordpress --random password --random root-password
#   skein apply -f wordpress.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: wordpress
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 5Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: wordpress-db
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 2Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: wordpress-db
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: wordpress-db}
  template:
    metadata:
      labels: {app: wordpress-db}
    spec:
      terminationGracePeriodSeconds: 60
      containers:
      - name: mariadb
        image: mariadb:11.4
        env:
        - name: MARIADB_ROOT_PASSWORD
          valueFrom:
            secretKeyRef: {name: wordpress, key: root-password}
        - {name: MARIADB_DATABASE, value: wordpress}
        - {name: MARIADB_USER, value: wordpress}
        - name: MARIADB_PASSWORD
          valueFrom:
            secretKeyRef: {name: wordpress, key: password}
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
        persistentVolumeClaim: {claimName: wordpress-db}
---
apiVersion: v1
kind: Service
metadata:
  name: wordpress-db
spec:
  selector: {app: wordpress-db}
  ports:
  - {name: mysql, port: 3306, targetPort: mysql}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: wordpress
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: wordpress}
  template:
    metadata:
      labels: {app: wordpress}
    spec:
      containers:
      - name: wordpress
        image: wordpress:6-apache
        env:
        - {name: WORDPRESS_DB_HOST, value: wordpress-db}
        - {name: WORDPRESS_DB_NAME, value: wordpress}
        - {name: WORDPRESS_DB_USER, value: wordpress}
        - name: WORDPRESS_DB_PASSWORD
          valueFrom:
            secretKeyRef: {name: wordpress, key: password}
        ports:
        - {name: http, containerPort: 80}
        readinessProbe:
          tcpSocket: {port: http}
        resources:
          requests: {cpu: 100m, memory: 128Mi}
          limits: {memory: 512Mi}
        volumeMounts:
        - {name: site, mountPath: /var/www/html}
      volumes:
      - name: site
        persistentVolumeClaim: {claimName: wordpress}
---
apiVersion: v1
kind: Service
metadata:
  name: wordpress
spec:
  type: LoadBalancer
  selector: {app: wordpress}
  ports:
  - {name: http, port: 8082, targetPort: http}
