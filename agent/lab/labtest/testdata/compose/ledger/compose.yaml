# The database keeps its data and its write-ahead log in separate volumes. Its health check is in
# the image.
volumes:
  data:
  wal:
configs:
  schema: {file: ./schema.sql}

services:
  app:
    image: app-psql
    ports:
      - {target: 8000, published: "8104"}
    env_file: [database.env, settings.env]
    volumes: ["./code:/code:ro"]
    user: "1000:1000"
    read_only: true
    tmpfs: [/tmp]
    depends_on:
      db: {condition: service_healthy, restart: true}
    stop_grace_period: 1s
  db:
    image: database:15-healthcheck
    env_file: database.env
    environment: {WAL_DIR: /wal}
    configs:
      - {source: schema, target: /initdb.d/schema.sql}
    volumes:
      - data:/var/lib/postgresql/data
      - wal:/wal
    shm_size: 128m
  # The test adds the rest of this file later, and then removes it.
  extra:
    image: python:3.11
    command: sleep infinity
    init: true
    volumes: ["./data:/export", "wal:/wal:ro"]
