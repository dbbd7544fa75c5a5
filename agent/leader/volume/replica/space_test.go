package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	mib = 1 << 20
	gib = 1 << 30
	// undeleteExtra is the part of the headroom that a volume may use to get its reservation back.
	undeleteExtra = 3 * gib
)

// reportRoom reports a disk that has the given room above its headroom. The node's reserved copies
// are allocated, and the others are empty.
func (m *mirrorNodes) reportRoom(node string, room int64) {
	const size, headroom = 100 * gib, 10 * gib
	images := map[string]int64{}
	for id, entry := range m.AssignmentOf(node).Mirrors {
		if !entry.Unreserved {
			images[id] = entry.Record.Size
		}
	}
	m.Leader().ReportDisk(node, &skeinv1.DiskSpace{SizeBytes: size, FreeBytes: headroom + room, ImageBytes: images})
}

// spare returns a node that is neither the leader nor one of the given nodes.
func (m *mirrorNodes) spare(used ...string) string {
	return m.names[slices.IndexFunc(m.names, func(name string) bool { return name != m.Self && !slices.Contains(used, name) })]
}

func TestEmptyClaimsDoNotFillDisks(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.Settle()
		for _, node := range m.names {
			m.reportRoom(node, 2500*mib) // the nodes never report what they allocate afterwards
		}
		for i := range 6 {
			m.putMirroredClaim(fmt.Sprint("v", i), nil)
		}
		for i := range 6 {
			name := fmt.Sprint("v", i)
			m.Deploy(name, 1, "db:v1", leadertest.MountClaims(name))
		}
		m.run(30 * time.Second)

		volumes := len(m.Store.List(object.KindPersistentVolume, "", ""))
		copies := 0
		for _, node := range m.names {
			assigned := len(m.AssignmentOf(node).Mirrors)
			copies += assigned
			if assigned > 2 {
				t.Errorf("node %s has %d copies, but room for 2", node, assigned)
			}
		}
		if volumes < 2 || copies != 2*volumes {
			t.Errorf("%d volumes have %d copies; want at least 2 volumes, each with its mirror", volumes, copies)
		}
		if why := m.UnschedulableMessage(); !strings.Contains(why, "requests 1Gi on each of two nodes") {
			t.Errorf("the other Pods wait with the message %q", why)
		}
	})
}

func TestGrowthWaitsForRoomOnEveryCopy(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.copyOn(primary, "data").Growth = storage.MirrorGrowth{FileSystemSize: gib}
		m.reportRoom(mirror, 500*mib)

		claim := m.dataClaim()
		claim.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("2Gi")
		m.Put(claim)
		m.wantCapacity("1Gi", "Resizing", "NodeResizeError")
		why := storage.ResizeObstacle(m.dataClaim()).Message
		if size := m.record("data").Size; size != gib || !strings.Contains(why, "node "+mirror) {
			t.Fatalf("the device has %d bytes, and the claim says %q; want 1 GiB, and the mirror's node", size, why)
		}
		m.want("data", primary, mirror)

		m.reportRoom(mirror, gib) // only the difference is needed
		m.run(10 * time.Second)
		m.wantCapacity("1Gi", "Resizing")
		if size := m.record("data").Size; size != 2*gib {
			t.Errorf("with room, the device has %d bytes, want 2 GiB", size)
		}
	})
}

func TestVolumesDoNotGrowIntoTheSameRoom(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.putMirroredClaim("wal", nil)
		_, mirror := m.deploy("data", "wal")
		m.reportRoom(mirror, 1500*mib)

		for _, name := range []string{"data", "wal"} {
			claim := leadertest.Decode[corev1.PersistentVolumeClaim](m.World, leadertest.MustGet(m.World, leadertest.ClaimKey(name)))
			claim.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("2Gi")
			m.Put(claim)
		}
		m.run(20 * time.Second)
		if total := m.record("data").Size + m.record("wal").Size; total != 3*gib {
			t.Errorf("the devices have %d bytes together, want 3 GiB", total)
		}
	})
}

// deleteData deletes the Deployment "db" and the claim "data". It returns the nodes on which the
// volume has then given up its reservation.
func (m *mirrorNodes) deleteData() (unreserved []string) {
	id := m.VolumeOf("data").Name
	m.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"), leadertest.Recreate)
	m.run(10 * time.Second)
	m.Delete(leadertest.ClaimKey("data"))
	m.run(5 * time.Second)

	for _, node := range m.names {
		if m.AssignmentOf(node).Mirrors[id].Unreserved {
			unreserved = append(unreserved, node)
		}
	}
	return unreserved
}

func (m *mirrorNodes) undeleteData() {
	m.putMirroredClaim("data", nil)
	m.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), leadertest.Recreate)
	m.run(30 * time.Second)
}

func TestUndeletedVolumeWaitsForItsReservation(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		if nodes := m.deleteData(); len(nodes) != 2 {
			t.Fatalf("the deleted volume has no reservation on %v, want both copies", nodes)
		}

		m.reportRoom(primary, 500*mib-undeleteExtra)
		m.undeleteData()
		if why := m.UnschedulableMessage(); m.ReadyPods("db") != 0 || !strings.Contains(why, "node "+primary+" has no room") {
			t.Fatalf("%d Pods are ready, with the message %q; want none, and the full node", m.ReadyPods("db"), why)
		}

		m.reportRoom(primary, gib-undeleteExtra)
		m.run(20 * time.Second)
		m.wantPodOn(primary)
		if m.AssignmentOf(mirror).Mirrors[m.VolumeOf("data").Name].Unreserved {
			t.Error("the mirror does not reserve its space again")
		}
	})
}

func TestUndeletedVolumeReplacesMirrorWithoutRoom(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.deleteData()

		m.reportRoom(mirror, -undeleteExtra)
		m.undeleteData()
		m.want("data", primary, m.spare(primary, mirror))
		m.wantPodOn(primary)
	})
}

func TestMoveNeedsRoom(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		target := m.spare(primary, mirror)
		m.reportRoom(target, 500*mib)
		m.reportRoom(mirror, 0)

		_, err := m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("data"), target)
		if err == nil || !strings.Contains(err.Error(), "has no room") {
			t.Errorf("a move to a full node returned %v, want a refusal", err)
		}
		if _, err := m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("data"), mirror); err != nil {
			t.Errorf("a move to the mirror, which needs no more space, returned %v", err)
		}
	})
}

// A reserved image replaces the space into which the empty directory could have grown.
func TestRestoredDataWaitsForRoom(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		owner := m.VolumeNode("data")
		m.reportRoom(owner, 900*mib)

		s := m.VolumeStateOf("data")
		s.AwaitsMirror = true
		m.Put(s)
		m.run(20 * time.Second)
		if s := m.VolumeStateOf("data"); s.Mirror != nil || !strings.Contains(s.Move.Problem, "has no room") {
			t.Fatalf("the record is %+v and the conversion is %+v; want no record, and the reason", s.Mirror, s.Move)
		}

		m.reportRoom(owner, gib)
		m.run(10 * time.Second)
		m.progress(copyDone)
		if !m.ownership().Mirrored {
			t.Error("with room, the volume was not converted")
		}
	})
}
