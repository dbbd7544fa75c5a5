# Sets every field that the converter can emit, including the explicit zero values and the sizes
# that Kubernetes would spell differently. See TestOutputIsStable.
name: shop
x-skein:
  update: auto
  discovery: true

services:
  web:
    image: registry.example/web:1
    container_name: storefront
    entrypoint: [/start, "$$(literal)"]
    command: serve --port 80
    working_dir: /srv
    user: "0:0"
    group_add: ["0", "44", video]
    tty: true
    stdin_open: true
    init: true
    read_only: true
    hostname: www.shop.example
    domainname: shop.example
    environment: {EMPTY: "", NUMBER: 1, TOKEN: "${TOKEN}", "ODD NAME": "${TOKEN}", UNSET: null, HTML: "<a&b>"}
    env_file: app.env
    annotations: {example.com/note: "", example.com/owner: ann}
    labels:
      tier: front
      blank: ""
      description: not a label value
      skein.dev/host: shop.example, www.shop.example
      skein.dev/port: "80"
      skein.dev/host.admin: admin.shop.example
      skein.dev/port.admin: "8080"
      skein.dev/path.admin: /admin
      skein.dev/tls.admin: secret/admin-tls
      skein.dev/auth-url.admin: http://cache:9000/verify
      nginx.ingress.kubernetes.io/proxy-body-size: 10m
    ports: ["80:80", "53:53/udp", "9090", "[::1]:8443:443"]
    expose: ["8080"]
    dns: [192.0.2.53]
    dns_search: [shop.example]
    dns_opt: [rotate, "ndots:2"]
    extra_hosts: ["legacy=192.0.2.7", "gateway=host-gateway"]
    links: ["db:database"]
    networks:
      front: {aliases: [www], ipv4_address: 172.30.0.10}
      back: {}
      shared: {}
    depends_on:
      db: {condition: service_healthy, restart: true}
      cache: {condition: service_started, restart: true}
      migrate: {condition: service_completed_successfully}
    healthcheck: {test: curl -f localhost, interval: 1500ms, timeout: 2s, retries: 5, start_period: 1m, start_interval: 1s}
    post_start: [{command: [/warm]}]
    pre_stop: [{command: /drain now}]
    stop_signal: SIGQUIT
    stop_grace_period: 0s
    restart: on-failure:3
    cap_add: [CAP_NET_ADMIN]
    cap_drop: [all]
    security_opt: [no-new-privileges, "seccomp:unconfined", "apparmor:skein-default"]
    sysctls: {net.core.somaxconn: 1024, net.ipv4.ip_local_reserved_ports: ""}
    ulimits: {nproc: 512, nofile: {soft: 1024, hard: 2048}}
    volumes:
      - ./conf:/etc/app:ro
      - ./site:/srv/site
      - ./state.json:/srv/state.json
      - /etc/localtime:/etc/localtime:ro
      - /srv/cache
      - {type: volume, source: uploads, target: /srv/uploads, volume: {subpath: web, nocopy: true}}
    secrets: [password, {source: token, target: /token, uid: "1000", gid: "1000", mode: 0}]
    configs: [logo, motd, banner, {source: theirs, target: /theirs}]

  db:
    image: postgres:17
    platform: linux/arm64
    environment: {POSTGRES_PASSWORD: "${TOKEN}", POSTGRES_INITDB_ARGS: ""}
    cpus: 2
    mem_limit: 1000000
    shm_size: 1g
    tmpfs: ["/run:size=1024m,mode=1777,exec", "/scratch:ro,size=1.5g", /tmp]
    pids_limit: 100
    cpuset: 0-1
    oom_score_adj: 100
    logging: {options: {max-size: 1m, max-file: "2"}}
    ports: ["127.0.0.1:5432:5432"]
    networks: [back]
    volumes: ["data:/var/lib/postgresql/data", "./conf/app.conf:/etc/app.conf:ro", "/mnt/archive:/archive"]
    secrets: [password]
    configs: [motd]
    deploy: {update_config: {failure_action: rollback}}

  cache:
    image: valkey/valkey:8
    cpu_shares: 512
    networks: [back]
    volumes: ["memory:/memory", {type: tmpfs, target: /spool, tmpfs: {size: 2048, mode: 0o700}}]
    deploy:
      replicas: 0
      labels: {team: platform}
      resources: {limits: {cpus: "0.5", memory: 1536m}, reservations: {cpus: "0.25", memory: 64m}}
      update_config: {order: start-first, parallelism: 0}
      placement:
        constraints: [node.labels.disk == ssd, node.hostname != n3]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2

  migrate:
    image: registry.example/web:1
    entrypoint: []
    user: app
    labels: {tier: setup}
    networks: [back]
    depends_on: {db: {condition: service_healthy}}
    volumes: ["./conf:/etc/app:ro"]

  report:
    image: registry.example/report:1
    x-skein: {schedule: TZ=Europe/Berlin 0 3 * * *}
    restart: on-failure
    network_mode: none
    volumes: ["nas:/nas", "imported:/imported:ro", "bound:/bound"]

  vpn:
    image: registry.example/vpn:1
    privileged: true
    devices: ["/dev/net/tun", "/dev/ttyUSB0:/dev/modem:r"]
    healthcheck: {test: [CMD, /up]}
    networks: [sealed]
    deploy: {update_config: {parallelism: 2}}
  routes:
    image: registry.example/vpn:1
    network_mode: service:vpn
    stop_signal: SIGINT
  fetcher:
    image: registry.example/fetcher:1
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy}, routes: {condition: service_completed_successfully}}

  agent:
    image: traefik:3
    network_mode: host
    pid: host
    ipc: host
    ports: ["9100:9100"]
    volumes: ["/:/host:ro", "/var/run/docker.sock:/var/run/docker.sock", /var/lib/agent]
    deploy: {mode: global}

networks:
  front: {ipam: {config: [{subnet: 172.30.0.0/24}]}}
  back: {}
  sealed: {internal: true}
  shared: {external: true}

volumes:
  data:
    x-skein: {mirrored: true, size: 1.5G, writers: one, backup: {schedule: "@daily", to: "s3://backups/shop"}}
  uploads: {driver_opts: {size: 2048m}, x-skein: {writers: many, replicas: 2}}
  memory: {driver_opts: {type: tmpfs, device: tmpfs, o: size=1000000}}
  nas: {driver_opts: {type: nfs, o: "addr=192.0.2.9,rw,nfsvers=4", device: ":/export"}}
  bound: {driver_opts: {type: none, o: bind, device: /mnt/bound}}
  imported: {external: true}

secrets:
  password: {file: password.txt}
  token: {environment: TOKEN}

configs:
  logo: {file: logo.bin}
  motd: {content: "Welcome\n"}
  banner: {content: "Token ${TOKEN}"}
  theirs: {external: true}
