x-service: &service
  image: app:v2
  command: [sleep, "3600"]
  restart: always
  stop_grace_period: 1s
services:
  web: *service
  app: *service
  worker: *service
  db:
    <<: *service
    volumes: ["db:/var/lib/db"]
volumes:
  db:
