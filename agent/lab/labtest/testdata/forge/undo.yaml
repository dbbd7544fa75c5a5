# This adds automatic updates, and a second Gitea with SQLite.
x-skein:
  update: {mode: "${UPDATE}", window: "daily 00:00-23:59", min_age: 0, interval: 2s}

services:
  gitea:
    environment: {UPDATE: "${UPDATE}"}

  wiki:
    image: ${REGISTRY}/gitea:1
    restart: always
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/3000"], start_period: 3m}
    volumes:
      - ./sqlite.ini:/app.ini:ro
      - ${DATA}/wiki:/data
      - ${HOLDS}:/holds:ro
