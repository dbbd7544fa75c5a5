# An older style: container names, links, and the database in a local directory. nginx asks
# Docker's resolver for each request. Nothing waits for the database to be ready.
version: "3.8"

services:
  proxy:
    image: nginx:1.22
    container_name: forum_proxy
    ports: ["0.0.0.0:8110:80"]
    volumes: ["./site.conf:/etc/nginx/sites-enabled/default"]
    restart: always
  app:
    image: app-psql:latest
    container_name: forum_app
    environment:
      GREETING: hello
      STORE: postgres
      PGHOST: database
      PGPASSWORD: forum-password
      CACHE_HOST: forum_cache
    links: ["db:database"]
    volumes: ["./code:/code"]
    restart: always
    stop_grace_period: 1s
  cache:
    image: keyvalue:7
    container_name: forum_cache
    restart: always
  db:
    image: database:15
    container_name: forum_db
    environment: {POSTGRES_PASSWORD: forum-password}
    volumes:
      - ./volumes/postgres:/var/lib/postgresql/data
      - ./initdb:/initdb.d
    restart: always
  # The test adds the rest of this file later, and then removes it.
  extra:
    image: python:3.11
    command: sleep infinity
    init: true
    volumes: ["./volumes:/volumes:ro"]
