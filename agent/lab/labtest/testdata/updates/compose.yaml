name: shop

x-skein:
  update: {mode: "${UPDATE}", window: "${WINDOW}", min_age: 2s, interval: 2s}
  trial: {settle: 5s}

x-app: &app
  image: ${REGISTRY}/shop:latest
  environment: {DELAY: "${DELAY}", MAIL: "${MAIL}"}

services:
  web:
    <<: *app
    command: python3 /app.py serve
    restart: unless-stopped
    expose: [8000]
    labels: {skein.dev/host: shop.example.com, skein.dev/tls: local}
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]
      disable: ${UNCHECKED}
    volumes: ["uploads:/uploads"]
    depends_on:
      migrate: {condition: service_completed_successfully}
      queue: {condition: service_started}

  worker:
    <<: *app
    command: python3 /app.py work
    restart: unless-stopped

  # The shell does not pass on the stop signal. Without APPEND, Redis saves only when it stops.
  queue:
    image: ${REGISTRY}/redis:7
    entrypoint: [sh, -c]
    command: ["redis-server --protected-mode no --save '86400 1' --appendonly ${APPEND} --appendfsync always; echo stopped"]
    user: root
    restart: unless-stopped
    volumes: ["queue:/data"]

  migrate:
    <<: *app
    command: python3 /app.py migrate
    depends_on:
      db: {condition: service_healthy}

  db:
    image: ${REGISTRY}/postgres:15
    restart: unless-stopped
    environment: {POSTGRES_HOST_AUTH_METHOD: trust}
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
    volumes: ["data:/var/lib/postgresql/data"]

volumes:
  data:
  queue:
  uploads:
