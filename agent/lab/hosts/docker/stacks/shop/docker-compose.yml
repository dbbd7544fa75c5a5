x-skein:
  update: {mode: auto, window: "daily ${WINDOW}", min_age: 2s, interval: 5s}
  trial: {settle: 5s}

services:
  web:
    image: registry.test:5000/shop
    restart: unless-stopped
    environment:
      TITLE: Shop
      STORES: postgres://db redis://cache /uploads /var/spool/app
    labels:
      traefik.enable: "true"
      traefik.http.routers.shop.rule: Host(`shop.example.test`)
      traefik.http.routers.shop.entrypoints: public
      traefik.http.services.shop.loadbalancer.server.port: "8080"
    volumes: ["uploads:/uploads"]
    networks: [default, web]
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_started}

  db:
    image: registry.test:5000/postgres
    restart: always
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 3s
      start_period: 2m
    volumes: ["./pgdata:/var/lib/postgresql/data"]

  # The shell does not pass on the stop signal. The data is in the image's anonymous volume.
  cache:
    image: registry.test:5000/redis
    restart: unless-stopped
    command: sh -c "redis-server --protected-mode no --save '86400 1' --appendonly ${APPEND} --appendfsync always; echo stopped"

volumes:
  uploads:

networks:
  web: {external: true}
