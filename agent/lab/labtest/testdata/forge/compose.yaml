name: forge

services:
  proxy:
    image: ${REGISTRY}/nginx:1.22
    restart: always
    expose: [80]
    labels: {skein.dev/host: git.example.com, skein.dev/tls: local}
    volumes:
      - ./nginx.conf:/etc/nginx/sites-available/default:ro
      - ${DATA}/nginx:/var/log/nginx
      - ${HOLDS}:/holds:ro
    depends_on: [gitea]

  gitea:
    image: ${REGISTRY}/gitea:1
    restart: always
    volumes:
      - ${DATA}/gitea:/data
      - ${HOLDS}:/holds:ro
    depends_on: [db, redis]

  db:
    image: ${REGISTRY}/postgres:15
    restart: always
    environment: {POSTGRES_HOST_AUTH_METHOD: trust}
    volumes:
      - ${DATA}/postgres:/var/lib/postgresql/data
      - ${HOLDS}:/holds:ro

  redis:
    image: ${REGISTRY}/redis:7
    restart: always
    user: root
    command: --protected-mode no --appendonly yes
    volumes:
      - ${DATA}/redis:/data
      - ${HOLDS}:/holds:ro
