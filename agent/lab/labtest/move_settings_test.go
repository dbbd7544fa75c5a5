//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
)

// addProject stores a Compose file in /srv/stacks, and lets Docker run it.
func (s *dockerServer) addProject(name, file string) {
	s.Helper()
	s.sh("mkdir -p " + name + "; cd " + name + "; cat >compose.yaml <<'END'\n" + file + "\nEND\ndocker compose --progress quiet up --detach")
}

// startEmptyDockerServer runs no project. Its daemon has some options besides those of the host.
func startEmptyDockerServer(t *testing.T, options string) *dockerServer {
	t.Helper()
	s := &dockerServer{startHosts(t, 1, "--image", dockerHostsImage(t))}
	s.ssh("h1", "mkdir /srv/stacks; sed -i 's/^{/{"+options+"/' /etc/docker/daemon.json; systemctl --quiet enable --now docker docker-registry")
	s.skein("cluster", "up", "--yes", "--package", testPackages("current"), "h1")
	return s
}

// The queue names its data after the host, as RabbitMQ does. The worker connects again after a restart, but the
// client does not. The agent speaks to Docker's socket, under a name that skein does not recognize.
const settingsFile = `x-base: &base {image: "registry.test:5000/busybox", restart: always, stop_grace_period: 1s}
services:
  queue:
    <<: *base
    image: queue
    command: [sh, -c, 'mkdir -p /data/$$(hostname); echo queue has started; exec nc -ll -p 5672 -e cat']
    volumes: ["data:/data", "/srv/disks:/disks:ro,rslave"]
    secrets: [key]
  worker: {<<: *base, command: [sh, -c, "while :; do nc queue 5672 -e sleep 9999; sleep 1; done"]}
  client: {<<: *base, command: [sh, -c, "test -e /own/done || { touch /own/done; until nc queue 5672 -e sleep 9999; do sleep 1; done; }; sleep 9999"], volumes: ["./own:/own"]}
  shards: {<<: *base, scale: 2, command: [sh, -c, "hostname >>/own/names; sleep 9999"], volumes: ["/own"]}
  silent: {<<: *base, logging: {driver: none}, command: [sh, -c, "echo hunter2; sleep 9999"]}
  agent:
    <<: *base
    image: registry.test:5000/python
    command: [python3, -c, 'import socket, time; s = socket.socket(socket.AF_UNIX); s.connect("/s"); s.send(b"GET /images/json HTTP/1.0\n\n"); time.sleep(9999)']
    volumes: ["/var/run/docker.sock:/s"]
  seed: {<<: *base, restart: "", command: [sh, -c, "echo run >>/own/seed"], volumes: ["./own:/own"]}
  debug: {<<: *base, restart: "no", command: [httpd, -f], ports: ["127.0.0.1:8001:80"]}
volumes: {data: {}}
secrets: {key: {file: /srv/key}}`

func TestMoveKeepsDockersSettings(t *testing.T) {
	s := startEmptyDockerServer(t, `"log-driver": "journald", "dns-search": ["home.test"], "init": true, `+
		`"default-ulimits": {"nofile": {"Name": "nofile", "Soft": 777, "Hard": 888}},`)
	const busybox = `image: "registry.test:5000/busybox", init: true, command: "sleep 9999"`
	s.sh("mkdir -p /srv/disks/late; mount --make-rshared /srv; docker pull --quiet registry.test:5000/busybox\n" +
		"docker tag registry.test:5000/busybox queue; docker tag queue portainer")
	s.sh("echo key >/srv/key; chown 7:8 /srv/key; chmod 640 /srv/key")
	s.addProject("app", settingsFile)
	s.addProject("admin", `services: {ui: {image: portainer, init: true, command: "sleep 9999", volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}}`)
	s.addProject("odd", `services:
  fuse: {`+busybox+`, volumes: ["/srv/disks:/disks:rshared"]}
  licensed: {`+busybox+`, mac_address: "02:00:00:00:00:07"}
  updated: {`+busybox+`}`)
	s.sh("docker update --restart always odd-updated-1")
	s.awaitScript("docker exec app-client-1 netstat -tn | grep ESTABLISHED && docker exec app-worker-1 netstat -tn | grep ESTABLISHED")
	hostname := s.sh("docker exec app-queue-1 hostname")

	output := s.run(1, moveInCommand, "app runs in skein", "none of its services would run: ui (Portainer)",
		"fuse passes its own mounts to the host with rshared", "licensed has a fixed MAC address", "updated has another restart policy",
		"service client was connected to port 5672 of service queue", "service agent may not work", "GET /images/json")
	if strings.Contains(output, "service worker was connected") || strings.Contains(output, "no longer does") {
		t.Error("the check names a connection or a port that has returned")
	}
	s.expectInDocker("admin", "odd")
	if status, _ := s.tryRun("skein status"); !strings.Contains(status, "has refused GET /images/json") {
		t.Error("status does not report the refused call")
	}

	const inQueue = "skein exec -p app queue -- "
	s.run(0, inQueue+"sh -c 'ulimit -n'", "777")
	s.run(0, inQueue+"sh -c 'cat /etc/resolv.conf; ! grep -x nc /proc/1/comm'", "home.test")
	s.run(0, inQueue+"stat -c '%u:%g %a' /run/secrets/key", "7:8 640")
	s.run(0, "skein exec -p app worker -- nc "+hostname+" 5672 -e true")
	s.run(0, "mount -t tmpfs late /srv/disks/late; echo mounted later >/srv/disks/late/file; "+inQueue+"cat /disks/late/file", "mounted later")
	s.run(0, "for p in $(skein get pods -n app -l app=shards -o name); do skein exec -n app $p -- uniq -c /own/names; done | grep -c '^ *2 '", "2")
	s.run(1, "grep -r hunter2 /var/lib/skein --include='log*'")

	before := s.sh(describePods)
	s.run(0, "systemctl restart skein; cd app; skein apply")
	s.awaitScript("test $(wc -l <app/own/seed) = 2")
	for pod := range strings.Lines(before) {
		if name := strings.Fields(pod)[0]; strings.HasPrefix(name, "queue") {
			s.run(0, describePods, name)
		}
	}
	s.run(0, "journalctl CONTAINER_NAME=app-queue-1 -o cat | grep -cx 'queue has started'", "2") // once on each side

	s.sh("sleep 3; sync")
	s.powerCycle()
	s.awaitScript(inQueue + "true && skein exec -p app worker -- true")
	s.run(0, "sleep 5; wc -l <app/own/seed; ! curl -sm 3 127.0.0.1:8001", "2")
	s.run(0, "cd app; skein apply && curl -sm 3 --retry 5 --retry-all-errors 127.0.0.1:8001", "404")
	s.cluster("reboot") // does not wait for the service debug

	// With another image, Compose replaces the container.
	s.run(0, "cd app; sed -i 's|image: queue|image: registry.test:5000/app:1|' compose.yaml; skein apply")
	s.run(0, "skein down --to-docker --yes -p app", "Docker runs project app")
	s.run(0, "cd app; docker compose --progress quiet up --detach queue")
	if got := s.sh("docker exec app-queue-1 ls /data"); got != hostname {
		t.Errorf("the queue has data for the hosts %q, want only %q", got, hostname)
	}
}

func TestMoveKeepsClosedPortsClosed(t *testing.T) {
	s := startEmptyDockerServer(t, "")
	s.addProject("leaky", `x-base: &base {image: "registry.test:5000/busybox", init: true, restart: always}
services:
  db: {<<: *base, command: "nc -ll -p 7000 -e cat"}
  forwarder:
    <<: *base
    network_mode: host
    command: [sh, -c, "grep -q /docker/containers/ /proc/self/mountinfo || nc -ll -p 7000 -e cat; sleep 9999"]`)

	s.run(4, moveInCommand, "the server accepts connections at", "127.0.0.1:7000", "Docker runs leaky again")
	s.expectInDocker("leaky")
}

// The cases of this test arise with the containerd image store, but each must work with both.
func TestMoveTakesImagesFromEitherStore(t *testing.T) {
	s := startEmptyDockerServer(t, "")
	const sleeps = `init: true, command: "sleep 9999"`

	// Docker gets the base layer uncompressed, and does not download it again for another image.
	s.sh(`mkdir base; cd base; r=http://registry.test:5000/v2/busybox
		digest() { curl -s -H "Accept: application/vnd.docker.distribution.manifest.$1+json" $r/manifests/$2 | grep -o 'sha256:[0-9a-f]*'; }
		set -- $(digest v2 $(digest list.v2 latest))
		curl -s $r/blobs/$1 >config.json; curl -s $r/blobs/$2 | gunzip >layer.tar
		echo '[{"Config": "config.json", "RepoTags": ["ana/loaded:latest", "ana/base:latest"], "Layers": ["layer.tar"]}]' >manifest.json
		tar -c config.json layer.tar manifest.json | docker load`)
	s.addProject("pulled", `services: {shares: {image: "registry.test:5000/app:latest", `+sleeps+`}, loaded: {image: ana/loaded, `+sleeps+`}}`)

	s.sh(`mkdir same changed; printf 'FROM ana/base\nRUN echo 1 >/v\n' | tee same/Dockerfile >changed/Dockerfile; echo 'ENV A=1' >>changed/Dockerfile
		docker build --quiet --tag ana/same same; docker build --quiet --tag ana/changed changed`)
	s.addProject("same", `services: {app: {image: ana/same, `+sleeps+`}}`)
	s.addProject("changed", `services: {app: {image: ana/changed, `+sleeps+`}}`)
	s.sh(`sed -i 's/echo 1/echo 2/' changed/Dockerfile; docker build --quiet --tag ana/same same; docker build --quiet --tag ana/changed changed`)

	if *imageStore == "containerd" {
		s.run(1, moveInCommand, "Docker no longer has the image that changed-app-1 runs", "same runs in skein", "pulled runs in skein", "as one layer")
	} else {
		s.run(0, moveInCommand+" && skein exec -p changed app -- cat /v | grep -x 1")
	}
	s.run(0, "skein exec -p same app -- cat /v && skein exec -p pulled shares -- cat /etc/version")

	// The host reaches no public registry, so a request for ana/same or ana/loaded would fail.
	s.run(0, "cd same; skein apply --pull")
	s.sh("cd /opt/registry/docker/registry/v2/repositories/app/_manifests/tags; cp 2/current/link latest/current/link")
	s.run(0, "cd pulled; skein apply --pull && skein exec -p pulled shares -- cat /etc/version | grep -x 2")

	s.run(0, "skein down --to-docker --yes", "Docker runs project same", "Docker runs project pulled")
	s.run(0, "docker exec pulled-shares-1 cat /etc/version | grep -x 2 && ! docker ps --all | grep skein-export")
}
