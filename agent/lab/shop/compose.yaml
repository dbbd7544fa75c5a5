name: shop
services:
  web:
    image: localhost:5391/shop:latest
    command: [shop, "http://db:8080"]
    restart: unless-stopped
    ports: ["8391:8080"]
  db:                           # a small program that syncs each order to a file
    image: localhost:5391/shop:latest
    command: [orders, /data]
    restart: unless-stopped
    user: root
    volumes: ["orders:/data"]
volumes:
  orders:
