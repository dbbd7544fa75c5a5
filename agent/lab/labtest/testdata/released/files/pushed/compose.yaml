services:
  app: {image: "app:v2", pull_policy: never, command: [sleep, "3600"], restart: always, stop_grace_period: 1s}
