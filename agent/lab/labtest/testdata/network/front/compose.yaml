services:
  proxy:
    image: registry.test:5000/reach
    command: serve proxy :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8000:7000", "8000:7000/udp"]
    networks:
      edge: {ipv4_address: 172.30.0.10}

networks:
  edge: {external: true}
