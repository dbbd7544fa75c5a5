name: shop
services:
  web:
    image: app:v2
    restart: always
    environment: {EDITION: "${EDITION}"}
    volumes: ["data:/data"]
volumes:
  data:
