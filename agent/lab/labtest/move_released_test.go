//go:build lab && hosts

package labtest

import (
	"path/filepath"
	"testing"
)

// Release 0.7.0 moves projects in and converts a path. This build takes over without a restart, and
// moves them back. With -write-released, the test instead records the server for agent/agenttest.
func TestMoveSurvivesUpgrade(t *testing.T) {
	projects := []string{"notes", "player", "proxy", "gallery"}
	s := startDockerServer(t, dockerServerOptions{projects: projects, durableRedis: true, withoutSkein: true})
	s.onWorkstation(filepath.Join(releasedBin(t, release070), "skein") + " cluster up --yes --package " + testPackages(release070) + " h1")
	notes := s.startVisitor("notes")

	s.run(0, moveInCommand)
	s.run(0, "cd notes && skein volume mirror ./data --yes")
	notes.verify("the conversion")
	if *writeReleased {
		s.saveMovedFixture()
		return
	}

	const listContainers = `skein get pods -A -o json | grep '"containerID"' | sort`
	before := s.sh(listContainers)
	s.cluster("upgrade", "--package", testPackages("current"), "--settle", "1s")
	for _, project := range projects {
		s.run(0, "cd "+project+" && skein apply", "project "+project+" unchanged")
	}
	if after := s.sh(listContainers); after != before || before == "" {
		t.Errorf("the upgrade and the applies have changed the containers from\n%s\nto\n%s", before, after)
	}
	notes.verify("the upgrade")

	s.reboot()
	notes.verify("a reboot")
	s.awaitScript("docker ps && skein status --check")
	s.expectInSkein(projects...)

	s.run(0, "cd notes && "+moveOutCommand)
	s.expectInDocker("notes")
	notes.verify("the move back")
}

// saveMovedFixture archives the node's state and the converted volume.
func (s *dockerServer) saveMovedFixture() {
	dir, err := filepath.Abs("../../agenttest/testdata/released/" + release070)
	s.check(err)
	save := func(name, script string) {
		s.onWorkstation("ssh h1 '" + script + "' | zstd -q -19 -f -o " + filepath.Join(dir, name))
	}

	// A volume stores its checksums within a minute of its last write.
	s.run(0, "cd notes && skein scale deploy/web --replicas 0; sleep 60; systemctl stop skein")
	save("moved.tar.zst", "cd /var/lib/skein; tar -c epoch format identity raft replica")
	save("converted.tar.zst", "cd $(dirname $(grep -l dir:data /var/lib/skein/persistent/.mirrors/*/name.json)); tar -c --sparse .")
}
