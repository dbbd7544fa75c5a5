# The shop of docs/operate/drill.md.
name: shop

services:
  web:
    image: python:3.11
    command: python3 /shop.py
    init: true
    environment: {RELEASE: "1"} # stands in for the tag of your own image
    expose: [8000]
    labels:
      skein.dev/host: ${SHOP:-shop.example.com}
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]
    deploy: {update_config: {order: start-first}}
    volumes: ["./shop.py:/shop.py:ro", "uploads:/uploads"]
    depends_on:
      db: {condition: service_healthy}

  db:
    image: postgres:15
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust # shop.py cannot send a password; do not copy this to a real shop
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
    volumes: ["data:/var/lib/postgresql/data"]

volumes:
  data:
  uploads:
    x-skein: {writers: many} # with start-first, the old and the new web container use it at once
