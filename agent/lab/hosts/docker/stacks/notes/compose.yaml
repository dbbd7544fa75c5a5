# A small project that shares nothing. Its image adds an anonymous volume, /var/spool/app.
services:
  web:
    image: registry.test:5000/notes
    restart: always
    ports: ["8081:8080"]
    environment:
      TITLE: Notes
      STORES: /data /uploads /var/spool/app redis://cache
    volumes: ["./data:/data", "uploads:/uploads"]
    depends_on: [cache]

  # The shell does not pass on the stop signal. Without APPEND, Redis saves only when it stops.
  cache:
    image: registry.test:5000/redis
    restart: unless-stopped
    command: sh -c "redis-server --protected-mode no --save '86400 1' --appendonly ${APPEND} --appendfsync always; echo stopped"
    volumes: ["cache:/data"]

volumes:
  uploads:
  cache:
