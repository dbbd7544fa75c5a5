# Each proxy admits only private addresses to /admin, and leaves the other paths to nginx.
services:
  caddy:
    image: registry.test:5000/caddy
    command: run --config /etc/Caddyfile
    restart: always
    ports: ["8080:80"]
    configs: [{source: caddy, target: /etc/Caddyfile}]
    networks: [web]

  traefik:
    image: registry.test:5000/traefik
    command: --global.checknewversion=false --entrypoints.public.address=:80 --providers.file.filename=/etc/routes.yaml
    restart: always
    ports: ["8081:80"]
    configs: [{source: traefik, target: /etc/routes.yaml}]
    networks: [web]

networks:
  web: {external: true}

configs:
  caddy:
    content: |
      {
        admin off
        servers {
          trusted_proxies static private_ranges
        }
      }
      :80 {
        @public {
          path /admin
          not client_ip private_ranges
        }
        respond @public 403
        respond /admin 200
        reverse_proxy nginx
      }
  traefik:
    content: |
      http:
        routers:
          admin: {rule: 'Path(`/admin`)', middlewares: [private], service: nginx}
          rest: {rule: 'PathPrefix(`/`)', priority: 1, service: nginx}
        middlewares:
          private: {ipAllowList: {sourceRange: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16]}}
        services:
          nginx: {loadBalancer: {servers: [{url: "http://nginx"}]}}
