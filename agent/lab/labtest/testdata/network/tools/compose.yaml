services:
  admin:
    image: registry.test:5000/reach
    command: serve admin :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8005:7000", "8005:7000/udp"] # the network binds them to 127.0.0.1
    networks: [quiet]

networks:
  quiet: {external: true}
