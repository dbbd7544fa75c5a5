apiVersion: apps/v1
kind: Deployment
metadata: {name: injector}
spec:
  selector:
    matchLabels: {app: injector}
  template:
    metadata:
      labels: {app: injector}
    spec:
      containers:
        - name: injector
          image: injector:local
          command: [injector]
          readinessProbe: {tcpSocket: {port: 9443}, periodSeconds: 1}
          volumeMounts: [{name: certificate, mountPath: /certs}]
      volumes: [{name: certificate, secret: {secretName: injector}}]
---
apiVersion: v1
kind: Service
metadata: {name: injector}
spec:
  selector: {app: injector}
  ports: [{port: 443, targetPort: 9443}]
---
# The webhook fails closed and matches its own Pods.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: injector}
webhooks:
  - name: pods.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
    clientConfig:
      service: {namespace: default, name: injector}
      caBundle: CA_BUNDLE
