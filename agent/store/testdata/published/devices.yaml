# Requests for a device or disk that no node has are accepted, and the Pods stay pending.
apiVersion: apps/v1
kind: Deployment
metadata: {name: inference}
spec:
  selector: {matchLabels: {app: inference}}
  template:
    metadata: {labels: {app: inference}}
    spec:
      containers:
      - name: server
        image: example.com/inference:1
        resources: {limits: {nvidia.com/gpu: 1, memory: 8Gi}}
---
apiVersion: v1
kind: Pod
metadata: {name: on-ebs}
spec:
  containers: [{name: c, image: "example.com/db:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, awsElasticBlockStore: {volumeID: vol-0a89c9040d544a371, fsType: ext4}}]
