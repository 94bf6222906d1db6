# One broker, reachable only from this host. Before you start it, save the output of
# `courant user hash` as the file password-hash in this directory. Then log in as "admin".
name: courant

services:
  courant:
    image: localhost/courant
    pull_policy: never
    build:
      context: ..
      dockerfile: Containerfile
    restart: unless-stopped
    ports:
      - "127.0.0.1:7530:7530" # native
      - "127.0.0.1:7531:7531" # HTTP
      - "127.0.0.1:5672:5672" # AMQP
      - "127.0.0.1:1883:1883" # MQTT
    volumes:
      - data:/var/lib/courant
    secrets:
      - password-hash
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 1g
    # A shutdown takes up to `drain` plus 10 seconds.
    stop_grace_period: 30s

volumes:
  data:

secrets:
  password-hash:
    file: ./password-hash
