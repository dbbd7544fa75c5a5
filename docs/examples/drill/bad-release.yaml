# A release of compose.yaml whose migration drops a column that the shop needs.
services:
  web:
    environment: {RELEASE: "2"}
    depends_on:
      migrate: {condition: service_completed_successfully}

  migrate:
    image: python:3.11
    command: [python3, /shop.py, alter table orders drop column item]
    volumes: ["./shop.py:/shop.py:ro"]
    depends_on:
      db: {condition: service_healthy}
