# The attachments are in a mirrored volume, and their rows in a host directory.
services:
  gitea:
    volumes: ["attachments:/data/data/attachments"]

volumes:
  attachments: {x-skein: {mirrored: true, size: 64M}}
