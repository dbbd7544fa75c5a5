//go:build lab && hosts

package labtest

import "testing"

// TestMoveOnOneOfThreeServers uses a Docker host that is neither the only node nor the leader.
func TestMoveOnOneOfThreeServers(t *testing.T) {
	s := startEmptyDockerServer(t, "")
	s.addProject("site", `services:
  web:
    image: registry.test:5000/busybox
    command: [httpd, -f, -p, "0.0.0.0:80", -h, /etc]
    restart: always
    stop_grace_period: 1s
    user: "33"
    tmpfs: [/cache]
    ports: ["127.0.0.1:8080:80", "8081:80"]`)
	s.run(0, moveInCommand, "site runs in skein")
	const fetch = "curl --fail --silent --max-time 5 127.0.0.1:8080/passwd"

	s.step("the service finds the host and its tmpfs as in Docker", func() {
		s.run(0, `skein -p site exec -T web -- sh -ec 'touch /cache/file; wget -O- $(ip route | grep ^default | cut -d" " -f3):8081/passwd'`, "root:")
	})

	s.grow()
	s.step("the port on 127.0.0.1 stays open while the service is elsewhere", func() {
		s.replaceElsewhere("site/web")
		s.awaitScript(fetch)
		s.awaitScript("skein status | grep 'No problems found'")
	})

	s.step("the port stays open when the service returns", func() {
		s.run(0, "skein cordon h2; skein cordon h3; skein -p site restart web")
		s.awaitScript(`skein get pods -o wide -n site | grep '^web-.* h1\b'`)
		s.run(0, fetch, "root:")
		s.run(0, "skein uncordon h2; skein uncordon h3")
	})

	s.step("a volume is renamed while another node leads", func() {
		s.cutPower("h1")
		s.await(moveTimeout, "another leader", func() string {
			if s.trySSH("h2", "skein status | grep '^Leader: *h[23]'").code != 0 {
				return "none"
			}
			return ""
		})
		s.hostCommand("start", "h1")
		s.awaitScript("docker ps && skein get nodes | grep '^h1 *Ready'")

		s.addProject("store", `services:
  db: {image: "registry.test:5000/busybox", command: [sleep, "9999"], restart: always, stop_grace_period: 1s, volumes: ["data:/data"]}
volumes: {data: {}}`)
		s.sh("cd store; docker compose exec -T db sh -c 'echo kept >/data/file'")
		s.run(0, moveInCommand+" -p store", "is renamed into a volume", "store runs in skein")
		s.run(0, "skein -p store exec -T db -- cat /data/file", "kept")
	})
}
