# Apache is the proxy. A migration runs before the application. The password is a secret.
volumes:
  pgdata:
secrets:
  password: {file: ./password.txt}

services:
  proxy:
    image: apache:2.4
    ports: ["8102:80"]
    volumes: ["./proxy.conf:/etc/apache2/conf-enabled/proxy.conf"]
    depends_on: [app]
    restart: always
    stop_grace_period: 1s
  app:
    image: app-psql
    environment:
      - GREETING=hello
      - STORE=postgres
      - PGHOST=db
      - PGPASSWORD_FILE=/run/secrets/password
    secrets: [password]
    volumes: ["./code:/code"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    restart: always
    stop_grace_period: 1s
  migrate:
    image: app-psql
    command:
      - sh
      - -ec
      - |
        export PGPASSWORD=$$(cat /run/secrets/password)
        psql -h db -U postgres -v ON_ERROR_STOP=1 -v release=$$(cat /etc/release) -f /migrations/schema.sql
    secrets: [password]
    volumes: ["./migrations:/migrations:ro"]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: database:15-healthcheck
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    volumes: ["pgdata:/var/lib/postgresql/data"]
    restart: always
  # The test adds the rest of this file later, and then removes it.
  extra:
    image: redis:7
