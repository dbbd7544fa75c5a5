name: shop
services:
  web:
    image: skein/demo:v1
    command: [shop, "http://db:8080"]
    ports: ["8391:8080"]
    healthcheck: {test: [CMD, demo, get, "http://localhost:8080/healthz"]}
    deploy: {replicas: 3, update_config: {order: start-first}}
  db:                           # a small program that syncs each order to a file
    image: skein/demo:v1
    command: [orders, /data]
    user: root
    volumes: ["orders:/data"]
volumes:
  orders:
