# The Pods that the CLI reference refers to by name. None of their programs exits on SIGTERM.
apiVersion: v1
kind: Pod
metadata: {name: web-1, labels: {app: site}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: app, image: "busybox:latest", imagePullPolicy: IfNotPresent, command: [sleep, "3600"]}
  - {name: web, image: "skein/demo:v1"}
---
apiVersion: v1
kind: Pod
metadata: {name: shell-1}
spec: {terminationGracePeriodSeconds: 1, containers: [{name: shell, image: "busybox:latest", imagePullPolicy: IfNotPresent, stdin: true, tty: true}]}
---
apiVersion: v1
kind: Pod
metadata: {name: reader-1}
spec: {terminationGracePeriodSeconds: 1, containers: [{name: reader, image: "busybox:latest", imagePullPolicy: IfNotPresent, command: [cat], stdin: true}]}
