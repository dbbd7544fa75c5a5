apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: migrate
          image: {{ .Values.hookImage }}
          command:
            - sh
            - -c
            - echo migrating to revision {{ .Release.Revision }}; exit {{ .Values.hookExitCode | default 0 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: farewell
  annotations:
    helm.sh/hook: post-delete
data:
  release: {{ .Release.Name }}
