# All five roles on two networks. The worker is in an active profile, and the console is not.
networks:
  front:
  back: {internal: true}
volumes:
  pgdata:

x-python: &python
  image: app-psql
  environment:
    GREETING: ${GREETING:?}
    STORE: postgres
    PGHOST: postgres.internal
    PGPASSWORD: shop-password
    QUEUE_HOST: queue
  volumes: ["./code:/code:ro"]
  depends_on:
    db: {condition: service_healthy}
    queue: {condition: service_started}
  stop_grace_period: 1s

services:
  proxy:
    image: nginx:1.22
    ports: ["8107:80"]
    networks: [front]
    volumes: ["./site.conf:/etc/nginx/sites-enabled/default:ro"]
    depends_on: [app]
  app:
    <<: *python
    networks: [front, back]
  worker:
    <<: *python
    command: python3 main.py --work
    networks: [back]
    profiles: [background]
  console:
    <<: *python
    command: sleep infinity
    networks: [back]
    profiles: [debug]
  queue:
    image: keyvalue:7
    networks: [back]
  db:
    image: database:15-healthcheck
    environment: {POSTGRES_PASSWORD: shop-password}
    networks:
      back: {aliases: [postgres.internal]}
    volumes:
      - pgdata:/var/lib/postgresql/data
      - ./schema.sql:/initdb.d/schema.sql:ro
  # The test adds the rest of this file later, and then removes it.
  extra:
    # Adds the default network to the project.
    image: redis:7
