services:
  web:
    image: registry.test:5000/reach
    command: serve web :7000 :7001
    restart: always
    environment: [REVISION]
    scale: 2
    networks: [default, edge]

  api:
    image: registry.test:5000/reach
    command: serve api :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["0.0.0.0:8001:7000", "0.0.0.0:8001:7000/udp"]
    extra_hosts: ["host.docker.internal:host-gateway"]

  db:
    image: registry.test:5000/reach
    command: serve db :7000 :7001
    restart: always
    environment: [REVISION]
    ports: ["127.0.0.1:8002:7000", "127.0.0.1:8002:7000/udp"]
    networks: [default, vault]

networks:
  edge: {external: true}
  vault: {external: true}
