# A cluster of three nodes, reachable only from this host. Before you start it, save the output of
# `courant user hash` as the file password-hash in this directory, and the output of
# `courant cluster secret` as cluster-secret. Then log in as "admin".
name: courant-cluster

x-node: &node
  image: localhost/courant
  pull_policy: never
  restart: unless-stopped
  secrets: [password-hash, cluster-secret]
  healthcheck:
    test: [CMD, courant, health, --cluster]
    interval: 5s
    timeout: 5s
    start_period: 10m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 1g
  # A shutdown takes up to `drain` plus 15 seconds.
  stop_grace_period: 30s

x-cluster: &cluster
  COURANT_CLUSTER_PEERS: node1,node2,node3
  COURANT_CLUSTER_SECRET_FILE: /run/secrets/cluster-secret
  # To spread the queues over the nodes, set this before the first start, or add shards later.
  # COURANT_CLUSTER_SHARDS: "3"

services:
  node1:
    <<: *node
    environment: {<<: *cluster, COURANT_CLUSTER_ADDRESS: node1}
    volumes: ["node1:/var/lib/courant"]
    ports:
      - "127.0.0.1:7530:7530" # native
      - "127.0.0.1:7531:7531" # HTTP
      - "127.0.0.1:5672:5672" # AMQP
      - "127.0.0.1:1883:1883" # MQTT
  node2:
    <<: *node
    environment: {<<: *cluster, COURANT_CLUSTER_ADDRESS: node2}
    volumes: ["node2:/var/lib/courant"]
    ports:
      - "127.0.0.1:7540:7530"
      - "127.0.0.1:7541:7531"
      - "127.0.0.1:5682:5672"
      - "127.0.0.1:1893:1883"
  node3:
    <<: *node
    environment: {<<: *cluster, COURANT_CLUSTER_ADDRESS: node3}
    volumes: ["node3:/var/lib/courant"]
    ports:
      - "127.0.0.1:7550:7530"
      - "127.0.0.1:7551:7531"
      - "127.0.0.1:5692:5672"
      - "127.0.0.1:1903:1883"

volumes:
  node1:
  node2:
  node3:

secrets:
  password-hash:
    file: ./password-hash
  cluster-secret:
    file: ./cluster-secret
