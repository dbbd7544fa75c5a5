services:
  blog:
    image: registry.test:5000/reach
    command: serve blog :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8003:7000", "8003:7000/udp"] # DOCKER-USER admits only the LAN
