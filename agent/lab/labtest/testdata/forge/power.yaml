# The volume gives a trial a snapshot to take, and to revert to.
x-skein: {trial: {settle: 1s}}

services:
  proxy:
    volumes: ["cache:/var/cache/nginx"]

volumes:
  cache: {x-skein: {mirrored: true, size: 64M}}
