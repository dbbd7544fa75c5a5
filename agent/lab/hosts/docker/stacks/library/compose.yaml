# This project serves the directory to which the project "studio" writes.
services:
  web:
    image: registry.test:5000/busybox
    restart: always
    init: true
    command: httpd -f -p 8080 -h /media
    ports: ["8084:8080"]
    volumes: ["../../media:/media:ro"]
