name: shop
services:
  web:
    image: skein/demo:v1
    pull_policy: never
    volumes: ["./pgdata:/data", "./uploads:/uploads"]
