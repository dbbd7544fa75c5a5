# The output of "skein convert" of release 0.4.0 for project.yaml, with DB_PASSWORD=hunter22 and
# API_KEY=live-1234.
apiVersion: v1
kind: Namespace
metadata:
  annotations:
    com.docker.compose.project.config_files: '-'
  name: shop
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app: db
    app.kubernetes.io/part-of: shop
  name: db
  namespace: shop
spec:
  selector:
    matchLabels:
      app: db
  strategy:
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
    type: RollingUpdate
  template:
    metadata:
      annotations:
        compose.skein.dev/networks: shop_default
        compose.skein.dev/restart.db: on-failure
      labels:
        app: db
        app.kubernetes.io/part-of: shop
        network-default: "true"
        network.compose.skein.dev/by-name: "true"
        network.compose.skein.dev/shop-default-4aececf0: "true"
    spec:
      containers:
        - env:
            - name: PASSWORD
              value: hunter22
          image: db
          name: db
      enableServiceLinks: false
      hostname: db
      terminationGracePeriodSeconds: 10
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    compose.skein.dev/names: shop_default/db
    compose.skein.dev/replica-prefix: shop-db
    skein.dev/all-ports: "true"
  labels:
    app: db
    app.kubernetes.io/part-of: shop
  name: db
  namespace: shop
spec:
  selector:
    app: db
---
apiVersion: batch/v1
kind: Job
metadata:
  labels:
    app: migrate
    app.kubernetes.io/component: once
    app.kubernetes.io/part-of: shop
  name: migrate-15756006
  namespace: shop
spec:
  backoffLimit: 0
  template:
    metadata:
      annotations:
        compose.skein.dev/networks: shop_default
      labels:
        app: migrate
        app.kubernetes.io/part-of: shop
        network-default: "true"
        network.compose.skein.dev/by-name: "true"
        network.compose.skein.dev/shop-default-4aececf0: "true"
    spec:
      containers:
        - env:
            - name: URL
              value: postgres://shop:hunter22@db/shop
          image: app
          name: migrate
      enableServiceLinks: false
      hostname: migrate
      restartPolicy: Never
      terminationGracePeriodSeconds: 10
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    compose.skein.dev/names: shop_default/migrate
    compose.skein.dev/replica-prefix: shop-migrate
    skein.dev/all-ports: "true"
  labels:
    app: migrate
    app.kubernetes.io/part-of: shop
  name: migrate
  namespace: shop
spec:
  selector:
    app: migrate
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    compose.skein.dev/depends-on: db:restart,migrate
  labels:
    app: web
    app.kubernetes.io/part-of: shop
  name: web
  namespace: shop
spec:
  selector:
    matchLabels:
      app: web
  strategy:
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
    type: RollingUpdate
  template:
    metadata:
      annotations:
        compose.skein.dev/networks: shop_default
        compose.skein.dev/restart-with: 7cdf994a
        compose.skein.dev/restart.web: on-failure
      labels:
        app: web
        app.kubernetes.io/part-of: shop
        network-default: "true"
        network.compose.skein.dev/by-name: "true"
        network.compose.skein.dev/shop-default-4aececf0: "true"
    spec:
      containers:
        - env:
            - name: API_KEY
              value: live-1234
            - name: MODE
              value: production
          image: app
          name: web
      enableServiceLinks: false
      hostname: web
      terminationGracePeriodSeconds: 10
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    compose.skein.dev/names: shop_default/web
    compose.skein.dev/replica-prefix: shop-web
    skein.dev/all-ports: "true"
  labels:
    app: web
    app.kubernetes.io/part-of: shop
  name: web
  namespace: shop
spec:
  selector:
    app: web
