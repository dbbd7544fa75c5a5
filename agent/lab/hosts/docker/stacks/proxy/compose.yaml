services:
  traefik:
    image: registry.test:5000/traefik
    container_name: traefik
    restart: always
    ports: ["80:80"]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - ./traefik.yml:/etc/traefik/traefik.yml:ro
      - ./logs:/logs
    networks: [web]

  login:
    image: registry.test:5000/app
    restart: unless-stopped
    environment: {TITLE: Login}
    labels:
      traefik.enable: "true"
      traefik.http.middlewares.login.forwardauth.address: http://login:8080/auth
    networks: [web]

networks:
  web: {external: true}
