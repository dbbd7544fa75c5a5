# The application writes to a directory that nginx serves read-only.
services:
  proxy:
    image: nginx:1.22
    ports: ["8105:80"]
    volumes:
      - ./sites:/etc/nginx/sites-enabled:ro
      - ./uploads:/srv/uploads:ro
    depends_on: [app]
  app:
    image: app
    environment: {GREETING: hello, STORE: files, FILES: /uploads, CACHE_HOST: cache}
    volumes: ["./code:/code:ro", "./uploads:/uploads"]
    healthcheck:
      test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/8000"]
      interval: 30s
    depends_on: [cache]
    stop_grace_period: 1s
  cache:
    image: redis:7
    command: [--protected-mode, "no", --save, ""]
  # The test adds the rest of this file later, and then removes it.
  extra:
    image: python:3.11
    command: sleep infinity
    init: true
    volumes_from: ["proxy:ro"]
