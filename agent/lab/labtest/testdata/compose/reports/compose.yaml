# A worker takes jobs from Redis and writes files into a volume that the application reads.
volumes:
  jobs:
  results:

x-python: &python
  image: app
  env_file: settings.env
  depends_on: [queue]
  stop_grace_period: 1s

services:
  app:
    <<: *python
    ports: ["8103:8000"]
    volumes: ["./code:/code:ro", "results:/results:ro"]
  worker:
    <<: *python
    command: sh -c 'exec python3 main.py --work'
    volumes: ["./code:/code:ro", "results:/results"]
  queue:
    image: keyvalue:7
    command: --appendonly yes --appendfsync always
    volumes: ["jobs:/data"]
  # The test adds the rest of this file later, and then removes it.
  extra:
    # Joins two volumes that may be on different nodes.
    image: python:3.11
    command: sleep infinity
    init: true
    volumes: ["results:/backup/results:ro", "jobs:/backup/jobs:ro"]
