//go:build lab && hosts

package labtest

import "testing"

// The file does not name the volume, so only the claim's name identifies it after it was undeleted.
func TestMoveKeepsTheVolumeOfAnImageThroughAnUndelete(t *testing.T) {
	s := startEmptyDockerServer(t, "")
	s.addProject("cache", `services: {db: {image: "registry.test:5000/redis", restart: always}}`)
	s.sh("cd cache; docker compose exec -T db sh -c 'echo kept >/data/file'")
	s.run(0, moveInCommand, "cache runs in skein")
	const read = "skein -p cache exec -T db -- cat /data/file"

	s.step("after down", func() {
		s.run(0, `cd cache; skein down 2>&1 | grep -o 'skein -n cache volume undelete [a-z0-9-]*' | sh -e; skein apply`)
		s.run(0, read, "kept")
	})

	s.step("after the switch back from a restore", func() {
		const backup = "/srv/backups -n cache --passphrase-file /srv/passphrase"
		s.run(0, "echo 'a long passphrase for a test' >/srv/passphrase; skein backup create "+backup)
		s.run(0, "skein -p cache exec -T db -- sh -c 'echo newer >/data/file'")
		s.run(0, "skein backup restore "+backup+" --replace --yes >/srv/output 2>&1; cat /srv/output")
		s.run(0, read, "kept")

		s.run(0, `grep -o 'skein .*volume undelete.*' /srv/output | sh -e; cd cache; skein apply`)
		s.run(0, read, "newer")
	})
}
