# How many Pods must stay available during voluntary disruptions, such as a node drain.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: artifacts
spec:
  minAvailable: 2
  selector:
    matchLabels: {app: artifacts}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  minAvailable: 1
  selector:
    matchLabels: {app: web}
