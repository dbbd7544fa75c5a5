# The data is only in the VOLUME of the Redis image. An override file publishes the port.
services:
  app:
    image: app
    environment: {GREETING: unset, STORE: redis, REDIS_HOST: store}
    depends_on: [store]
    stop_grace_period: 1s
  store:
    image: keyvalue:7
    command: --appendonly yes --appendfsync always
  # The test adds the rest of this file later, and then removes it.
  extra:
    image: python:3.11
    command: sleep infinity
    init: true
    volumes_from: [store]
