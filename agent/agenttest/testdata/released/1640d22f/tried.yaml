# Only a Job mounts the volume, because simulated nodes cannot run a Pod with a mirrored volume.
name: wiki
x-skein: {update: auto, trial: {settle: 2s}}
services:
  migrate:
    image: skein/demo:v1
    command: ${MIGRATION}
    volumes: [pages:/data]
  web:
    image: skein/demo:v1
    restart: always
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes:
  pages: {x-skein: {mirrored: true}}
