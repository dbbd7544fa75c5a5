//go:build lab && hosts

package labtest

import (
	"encoding/json"
	"path/filepath"
	"testing"
)

// Release 0.7.0 leaves the project's data in a host directory and in Docker's volumes. This build updates it,
// and returns all of them. A move back then ends that possibility.
func TestMoveOfEarlierReleaseGetsUndoWithData(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, durableRedis: true, withoutSkein: true})
	s.onWorkstation(filepath.Join(releasedBin(t, release070), "skein") + " cluster up --yes --package " + testPackages(release070) + " h1")
	notes := s.startVisitor("notes")
	s.run(0, moveInCommand)
	s.cluster("upgrade", "--package", testPackages("current"), "--settle", "1s")

	early := notes.awaitOrder()
	s.run(0, "cd notes && skein apply --pull")
	notes.expectVersion("2")
	notes.awaitOrder()
	all := notes.awaitOrder()
	late := all[len(all)-1:]

	s.run(0, "skein rollout undo -p notes --data --yes --to-revision 1")
	notes.expectVersion("1")
	notes.expectOrders(early, late)

	s.run(0, "skein rollout undo -p notes --data --yes --to-revision 2")
	notes.expectVersion("2")
	notes.expectOrders(all, nil)

	s.run(0, "cd notes && "+moveOutCommand)
	s.run(1, "skein rollout undo -p notes --data --yes --to-revision 1", "Docker")
	s.expectInDocker("notes")
	notes.expectOrders(all, nil)
}

// expectOrders checks that each store has some orders, and lacks others.
func (v *stackVisitor) expectOrders(present, absent []string) {
	v.s.Helper()
	var stores map[string][]string
	v.s.check(json.Unmarshal([]byte(v.get("/orders")), &stores))
	if len(stores) == 0 {
		v.s.Fatalf("%s has no stores", v.project)
	}

	for store, stored := range stores {
		if lost := absentOrders(present, stored); len(lost) > 0 {
			v.s.Errorf("%s of %s lacks the orders %v", store, v.project, lost)
		}
		if len(absentOrders(absent, stored)) < len(absent) {
			v.s.Errorf("%s of %s still has some of the orders %v", store, v.project, absent)
		}
	}
}
