services:
  app:
    ports: ["8109:8000"]
    environment: {GREETING: hello}
    volumes: ["./code:/code"]
  store:
    # Editing the variable replaces this container too.
    environment: {GREETING: hello}
