# The proxy's default rule routes this site, and its login protects it.
services:
  gallery:
    image: registry.test:5000/app
    restart: unless-stopped
    environment: {TITLE: Gallery, STORES: /media}
    labels:
      traefik.enable: "true"
      traefik.http.routers.gallery.middlewares: login
    volumes: ["/srv/media:/media"]
    networks: [web]

networks:
  web: {external: true}
