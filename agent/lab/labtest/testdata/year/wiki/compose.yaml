services:
  mediawiki:
    image: registry.example.com/mediawiki:1.39
    restart: unless-stopped
    ports:
      - "${PORT}:80"
    env_file: .env
    environment:
      DOMAIN: ${DOMAIN}
    volumes:
      - data:/var/www/data
      - images:/var/www/html/images
      # The installer writes this file. Mount it afterwards.
      # - ./LocalSettings.php:/var/www/html/LocalSettings.php
    labels:
      skein.dev/host: ${DOMAIN}

volumes:
  data:
  images:
