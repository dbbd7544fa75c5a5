services:
  vpn:
    image: registry.test:5000/reach
    command: serve vpn :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8006:7100", "8006:7100/udp"]

  torrent:
    image: registry.test:5000/reach
    command: serve torrent :7100
    restart: always
    environment: [REVISION]
    network_mode: service:vpn
