# The shop of docs/operate/drill.md.
name: shop

services:
  web:
    image: python:3.11
    command: python3 /shop.py
    init: true
    volumes: ["./shop.py:/shop.py:ro"]
    labels:
      skein.dev/host: ${SHOP:-shop.example.com}
      skein.dev/port: "8000"
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]
    deploy: {replicas: 2}
    depends_on: [db]

  db:
    image: postgres:15
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust # shop.py cannot send a password; do not copy this to a real shop
    volumes: ["data:/var/lib/postgresql/data"]

volumes:
  data:
    x-skein: {mirrored: true, size: 256M, writers: one}
