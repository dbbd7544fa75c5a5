# nginx balances over three replicas. Redis keeps its data in a directory that does not exist yet.
services:
  proxy:
    image: nginx:1.22
    ports: ["8108:80"]
    volumes: ["./site.conf:/etc/nginx/sites-enabled/default:ro"]
    depends_on: [app]
  app:
    image: app
    environment: {GREETING: hello, STORE: redis, REDIS_HOST: store}
    volumes: ["./code:/code:ro"]
    deploy: {replicas: 3}
    depends_on:
      store: {condition: service_healthy}
    stop_grace_period: 1s
  store:
    image: keyvalue:7
    command: --appendonly yes --appendfsync always
    volumes: ["./state:/data"]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 30s
  # The test adds the rest of this file later, and then removes it.
  extra:
    image: python:3.11
    command: sleep infinity
    init: true
    volumes: ["./state:/state:ro"]
