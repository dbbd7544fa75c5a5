global: {checkNewVersion: false, sendAnonymousUsage: false}
entryPoints:
  public: {address: ":80"}
accessLog: {filePath: /logs/access.log}
providers:
  docker:
    exposedByDefault: false
    network: web
    defaultRule: 'Host(`{{ index .Labels "com.docker.compose.project" }}.example.test`)'
