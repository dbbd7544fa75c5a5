# This project has two databases in host directories, and an image that is in no registry. It stores
# its uploads in the directory that the project "library" serves.
services:
  web:
    build: .
    restart: unless-stopped
    init: true
    ports: ["8083:8080"]
    volumes: ["./data:/data", "./theme:/theme:ro", "/srv/media:/media", "fonts:/fonts"]
    depends_on:
      db: {condition: service_healthy}

  db:
    image: registry.test:5000/postgres
    restart: unless-stopped
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres], interval: 2s, start_period: 2m}
    volumes: ["./pgdata:/var/lib/postgresql/data"]

volumes:
  fonts:
