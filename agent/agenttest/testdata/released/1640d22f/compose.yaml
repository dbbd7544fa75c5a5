# Only a Job mounts the volume, because simulated nodes cannot run a Pod with a mirrored volume.
name: blog
services:
  migrate:
    image: skein/demo:v1
    command: [print, "schema-${VERSION}"]
    volumes: [posts:/data]
  web:
    image: skein/demo:v1
    restart: always
    environment: {EDITION: "edition-${VERSION}"}
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes:
  posts: {x-skein: {mirrored: true}}
