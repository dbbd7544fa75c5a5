# Apache serves a directory that is nested in the application's data directory.
services:
  proxy:
    image: apache:2.4
    ports: ["8106:80"]
    volumes:
      - ./proxy.conf:/etc/apache2/conf-enabled/proxy.conf:ro
      - ./data/uploads:/var/www/html/uploads:ro
    depends_on: [app]
    stop_grace_period: 1s
  app:
    image: app
    environment: {GREETING: hello, STORE: files, FILES: /data/uploads}
    volumes: ["./code:/code:ro", "./data:/data"]
    stop_grace_period: 1s
  # The test adds the rest of this file later, and then removes it.
  extra:
    # Mounts the whole project, which contains the other directories.
    image: python:3.11
    command: sleep infinity
    init: true
    volumes: [".:/project:ro"]
