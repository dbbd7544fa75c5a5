x-postgres: &postgres
  image: registry.test:5000/postgres
  user: postgres
  restart: always
  tmpfs: [/var/lib/postgresql/data]

services:
  nginx:
    image: registry.test:5000/nginx
    restart: always
    ports: ["8082:80", "8083:81"] # ufw admits only the LAN to port 81
    configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
    networks: [web]

  db:
    <<: *postgres
    command: sh -c 'test -d /tmp/db || initdb --no-sync --no-locale /tmp/db; exec postgres -D /tmp/db -h 0.0.0.0 -c hba_file=/etc/hba.conf'
    ports: ["5432:5432"]
    configs: [{source: hba, target: /etc/hba.conf}]

  worker:
    <<: *postgres
    command: sleep 1d
    stop_signal: SIGKILL
    networks:
      default: {ipv4_address: 172.30.5.10}

  reports:
    <<: *postgres
    command: sleep 1d
    stop_signal: SIGKILL

networks:
  web: {external: true}
  default:
    ipam: {config: [{subnet: 172.30.5.0/24}]}

configs:
  nginx:
    content: |
      user root;
      events {}
      http {
        set_real_ip_from 172.16.0.0/12;
        real_ip_header X-Forwarded-For;
        server {
          listen 80;
          listen 81;
          location / { return 200; }
          location /address { return 200 $$remote_addr; }
          location /office {
            allow 10.0.0.0/8;
            allow 172.16.0.0/12;
            allow 192.168.0.0/16;
            deny all;
            empty_gif;
          }
        }
      }
  hba:
    content: |
      host template1 all 172.30.5.10/32 trust
      host postgres  all 10.0.0.0/8     trust
      host postgres  all 172.16.0.0/12  trust
      host postgres  all 192.168.0.0/16 trust
