# nginx resolves its upstream once, at start. The database has a health check in the file.
volumes:
  pgdata:

services:
  proxy:
    image: nginx:1.22
    ports: ["8101:80"]
    volumes: ["./site.conf:/etc/nginx/sites-enabled/default:ro"]
    depends_on: [app]
    restart: unless-stopped
  app:
    image: app-psql
    environment:
      GREETING: ${GREETING}
      STORE: postgres
      PGHOST: db
      PGPASSWORD: ${DB_PASSWORD}
    volumes: ["./code:/code:ro"]
    depends_on:
      db: {condition: service_healthy}
    restart: unless-stopped
    stop_grace_period: 1s
  db:
    image: database:15
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - pgdata:/var/lib/postgresql/data
      - ./initdb:/initdb.d:ro
    healthcheck:
      test: pg_isready -h localhost
      interval: 30s
    restart: unless-stopped
  # The test adds the rest of this file later, and then removes it.
  extra:
    # The directory has the name of the database's volume, and must not be confused with it.
    image: python:3.11
    command: sleep infinity
    init: true
    volumes: ["./pgdata:/dumps"]
