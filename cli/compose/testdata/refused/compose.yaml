services:
  web:
    image: web
    volumes:
      - ./confg.yaml:/etc/app/config.yaml
    runtime: nvidia
  api_server:
    image: app
    user: node
    ports: ["80:80"]
  api-server:
    image: app
    ports: ["80:8080"]
    security_opt: ["apparmor=own"]
    network_mode: container:vpn
