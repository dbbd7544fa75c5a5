# This project reads the gallery's directory. Its image is in no registry.
services:
  web:
    build: .
    restart: unless-stopped
    ports: ["8082:8080"]
    environment: {STORES: /media}
    volumes: ["../../media:/media:ro"]
