name: shop
services:
  db:
    image: db
    environment: {PASSWORD: "${DB_PASSWORD}"}
  migrate:
    image: app
    environment: {URL: "postgres://shop:${DB_PASSWORD}@db/shop"}
  web:
    image: app
    environment: {MODE: production, API_KEY: null}
    depends_on:
      db: {condition: service_started, restart: true}
      migrate: {condition: service_completed_successfully}
