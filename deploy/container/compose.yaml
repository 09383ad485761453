# Two nameservers, a group of three members and the web console on one machine:
#   docker compose -f deploy/container/compose.yaml up --build --wait    # the first build takes long
#   export NAMESRV_ADDR='127.0.0.1:9876;127.0.0.1:9877'                  # for clients on this machine
# 5.x SDKs (gRPC) connect to 127.0.0.1:8081, 8082 or 8083: each member serves all topics. The Java
# and Python SDKs take all three, separated by semicolons, and then survive the loss of a member.
#
# Remoting clients connect to what the nameservers tell them: brokerIP1 and listenPort of each member's conf. So every member has a
# port of its own, which is published under the same number, and brokerIP1 is this machine.
#
# For clients on other machines: set brokerIP1 in the three confs to the address by which they reach this one, and take "127.0.0.1:"
# out of all ports below. Access control is off in these config files: any client that reaches the ports may use the brokers.
# docs/security.md shows how to turn it on. The health checks use the metrics ports, and need neither credentials nor TLS.
name: raftmq

x-program: &program
  # Only namesrv0 builds the image: some engines would build it once for each service.
  image: raftmq
  # A member exits when its disk fails; its next start repairs what was damaged.
  restart: unless-stopped

x-member: &member
  <<: *program
  pull_policy: never
  # Longer than shutdownForwardMs (31 s): a member that is told to stop hands leadership over, and still takes what clients with older
  # routes send.
  stop_grace_period: 45s
  healthcheck:
    # A member is ready if it leads, or follows a leader. A tool that restarts unhealthy containers should ask for /healthz instead: a
    # restart does not help a member that has no leader.
    test: ["CMD", "healthy.sh", "5557", "/readyz"]
    interval: 5s
    timeout: 2s
    start_period: 30s

x-namesrv: &namesrv
  <<: *program
  command: ["mqnamesrv"]
  healthcheck:
    test: ["CMD", "healthy.sh", "5556", "/healthz"]
    interval: 5s
    timeout: 2s

services:
  namesrv0:
    <<: *namesrv
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    ports: ["127.0.0.1:9876:9876"]
    volumes: ["namesrv0:/var/lib/raftmq"]

  namesrv1:
    <<: *namesrv
    pull_policy: never
    ports: ["127.0.0.1:9877:9876"]
    volumes: ["namesrv1:/var/lib/raftmq"]

  # The second port of a member, two below the first, is for old clients. The members' own port, 40911, is not published.
  n0:
    <<: *member
    command: ["mqbroker", "-c", "/etc/raftmq/broker-n0.conf"]
    ports: ["127.0.0.1:30911:30911", "127.0.0.1:30909:30909", "127.0.0.1:8081:8081"]
    volumes: ["./conf:/etc/raftmq:ro", "n0:/var/lib/raftmq"]

  n1:
    <<: *member
    command: ["mqbroker", "-c", "/etc/raftmq/broker-n1.conf"]
    ports: ["127.0.0.1:30921:30921", "127.0.0.1:30919:30919", "127.0.0.1:8082:8081"]
    volumes: ["./conf:/etc/raftmq:ro", "n1:/var/lib/raftmq"]

  n2:
    <<: *member
    command: ["mqbroker", "-c", "/etc/raftmq/broker-n2.conf"]
    ports: ["127.0.0.1:30931:30931", "127.0.0.1:30929:30929", "127.0.0.1:8083:8081"]
    volumes: ["./conf:/etc/raftmq:ro", "n2:/var/lib/raftmq"]

  # http://127.0.0.1:8080/. The brokers advertise this machine's addresses, so the console has to be
  # in its network. Docker Desktop needs "Enable host networking" for that.
  console:
    <<: *program
    pull_policy: never
    network_mode: host
    command: ["raftmq", "console", "-n", "127.0.0.1:9876;127.0.0.1:9877"]
    healthcheck:
      test: ["CMD", "healthy.sh", "8080", "/api/session"]
      interval: 5s
      timeout: 2s

volumes:
  namesrv0:
  namesrv1:
  n0:
  n1:
  n2:
