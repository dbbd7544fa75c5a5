spec:
  ports: [{port: 81, targetPort: 8080}]
