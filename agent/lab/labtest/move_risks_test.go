//go:build lab && hosts

package labtest

import "testing"

func TestMoveNamesItsRisks(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, disk: "3G", durableRedis: true})

	// Reading the holes would take longer than the test may.
	const image = "/var/lib/docker/volumes/notes_uploads/_data/disk.img"
	s.sh("truncate -s 1T " + image + "; echo end >>" + image)
	s.run(0, moveInCommand, "notes runs in skein")
	s.run(0, "skein down --to-docker --yes -p notes", "Docker runs project notes")
	s.run(0, "stat -c %s "+image+"; tail -c 4 "+image, "1099511627780", "end")
	s.run(0, moveInCommand, "notes runs in skein")

	s.sh("systemctl stop docker.socket docker; mkdir -p late/data\n" +
		`echo 'services: {app: {image: "registry.test:5000/busybox", init: true, command: "sleep 9999", volumes: ["./data:/data"]}}' >late/compose.yaml`)
	s.run(0, "cd late; skein apply --in-place", "cannot keep Docker from starting a second copy", "Docker is not running")

	s.run(0, "apt-get purge --yes --quiet skein", "have not moved back to Docker: notes")
}
