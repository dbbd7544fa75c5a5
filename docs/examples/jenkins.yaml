# Jenkins.
#
#   skein apply -f jenkins.yaml
#   skein exec deploy/jenkins -- cat /var/jenkins_home/secrets/initialAdminPassword
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: jenkins
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jenkins
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: jenkins}
  template:
    metadata:
      labels: {app: jenkins}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext:
        fsGroup: 1000 # lets the image's user write to the volume
      containers:
      - name: jenkins
        image: jenkins/jenkins:lts-jdk21
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /login, port: http}
          timeoutSeconds: 5
        resources:
          requests: {cpu: 250m, memory: 1Gi}
          limits: {memory: 2Gi}
        volumeMounts:
        - {name: home, mountPath: /var/jenkins_home}
      volumes:
      - name: home
        persistentVolumeClaim: {claimName: jenkins}
---
apiVersion: v1
kind: Service
metadata:
  name: jenkins
spec:
  selector: {app: jenkins}
  ports:
  - {name: http, port: 8080, targetPort: http}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: jenkins
  annotations:
    skein.dev/tls: auto
spec:
  rules:
  - host: jenkins.internal # replace with your own name
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: jenkins, port: {name: http}}
