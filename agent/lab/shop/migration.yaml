services:
  migrate:
    image: skein/demo:v2
    command: [post, "http://db:8080/drop", orders]    # deletes every order
  web:
    image: skein/demo:v2
    depends_on:
      migrate: {condition: service_completed_successfully}
