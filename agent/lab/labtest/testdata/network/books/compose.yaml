services:
  ledger:
    image: registry.test:5000/reach
    command: serve ledger :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["8004:7000", "8004:7000/udp"] # Docker does not publish them
    networks: [vault]

networks:
  vault: {external: true}
