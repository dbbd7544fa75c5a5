# Apache serving your own website. It adds Pods as the requests increase.
#
#   skein apply -f apache.yaml
#   skein cp ./site/. deploy/apache:/usr/local/apache2/htdocs
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: apache
  annotations:
    volume.skein.dev/shared: "true"   # the replicas only read the site
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: apache
spec:
  selector:
    matchLabels: {app: apache}
  template:
    metadata:
      labels: {app: apache}
      annotations:
        skein.dev/image-files: site # initialize the volume with the image's default page
    spec:
      containers:
      - name: apache
        image: httpd:2.4
        ports:
        - {name: http, containerPort: 80}
        readinessProbe:
          tcpSocket: {port: http}
        resources:
          requests: {cpu: 50m, memory: 64Mi}
          limits: {memory: 256Mi}
        volumeMounts:
        - {name: site, mountPath: /usr/local/apache2/htdocs}
      volumes:
      - name: site
        persistentVolumeClaim: {claimName: apache}
---
apiVersion: v1
kind: Service
metadata:
  name: apache
spec:
  selector: {app: apache}
  ports:
  - {name: http, port: 80, targetPort: http}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: apache
  annotations:
    skein.dev/tls: auto
spec:
  rules:
  - host: apache.internal # replace with your own name
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: apache, port: {name: http}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: apache
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: apache}
  minReplicas: 2
  maxReplicas: 6 # all Pods run on the node that has the volume
  metrics:
  - type: Object
    object:
      describedObject: {apiVersion: networking.k8s.io/v1, kind: Ingress, name: apache}
      metric: {name: requests_per_second}
      target: {type: AverageValue, averageValue: "100"} # for each Pod
