services:
  web:
    image: skein/demo:v2
