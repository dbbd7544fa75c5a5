services:
  blog:
    image: registry.test:5000/reach
    command: serve blog :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8003:7000", "8003:7000/udp"] # DOCKER-USER admits only the LAN

  vpn:
    image: registry.test:5000/reach
    command: serve vpn :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8006:7100", "8006:7100/udp"]
    networks: [media]

  torrent:
    image: registry.test:5000/reach
    command: serve torrent :7100
    restart: always
    environment: [REVISION]
    network_mode: service:vpn

  admin:
    image: registry.test:5000/reach
    command: serve admin :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8005:7000", "8005:7000/udp"] # the network binds them to 127.0.0.1
    networks: [quiet]

networks:
  quiet: {external: true}
  media:
