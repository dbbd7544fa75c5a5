services:
  2fauth:
    image: example/2fauth:1
    hostname: auth.example.com
    ports: ["0.0.0.0:8080:80", "[::]:8080:80", "[::1]:8081:80", "9000", "8080-8090:81"]
    links: ["dns:resolver"]
    external_links: ["blog-db-1:blogdb"]
    extra_hosts: ["NAS:192.0.2.9", "old_nas:192.0.2.8", "gateway:host-gateway"]
    dns: 172.20.0.53
    networks:
      back:
      proxy: {aliases: [auth]}
  dns:
    image: example/dns:1
    domainname: example.org
    ports: ["127.0.0.1:53:53", "192.0.2.1:53:53"]
    networks:
      back: {ipv4_address: 172.20.0.53}
  edge:
    image: example/edge:1
    networks: [proxy]
  monitor:
    image: example/monitor:1
    network_mode: host
    hostname: monitor
networks:
  back:
    ipam: {config: [{subnet: 172.20.0.0/24}]}
  proxy: {external: true, name: web_proxy}
