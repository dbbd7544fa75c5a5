version: "3.8"

# A user writes "update: auto". The other settings keep the test from taking days.
x-skein:
  update: {mode: auto, window: "${WINDOW}", min_age: 2s, interval: 5s}

services:
  wordpress:
    image: registry.example.com/wordpress
    container_name: wordpress
    restart: always
    ports:
      - 8080:80
    env_file: .env
    environment:
      - WORDPRESS_DB_HOST=db
      - WORDPRESS_DB_NAME=${MARIADB_DATABASE}
      - WORDPRESS_DB_USER=${MARIADB_USER}
      - WORDPRESS_DB_PASSWORD=${MARIADB_PASSWORD}
    volumes:
      - ./uploads:/var/www/html/wp-content/uploads
      - ./uploads.ini:/etc/php/8.2/apache2/conf.d/uploads.ini
    labels:
      - skein.dev/host=blog.example.com
    depends_on:
      - db

  db:
    image: registry.example.com/mariadb:10.11
    restart: always
    env_file: .env
    volumes:
      - db_data:/var/lib/mysql

volumes:
  db_data:
