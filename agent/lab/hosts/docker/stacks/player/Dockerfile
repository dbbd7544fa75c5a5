FROM registry.test:5000/app:1
ENV TITLE=Player
