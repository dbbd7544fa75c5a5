package replica_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The free space of a disk of 100 GiB.
const (
	atHeadroom = 6 * gib
	roomy      = 60 * gib
)

// thinData is how much data reportThin gives each volume. Its claim requests 1 GiB.
const thinData = 20 * gib

// reportThin reports a disk of 100 GiB, on which each assigned copy has all of its data.
func (m *mirrorNodes) reportThin(node string, free int64) {
	images := map[string]int64{}
	for id := range m.AssignmentOf(node).Mirrors {
		images[id] = thinData
	}
	m.Leader().ReportDisk(node, &skeinv1.DiskSpace{SizeBytes: 100 * gib, FreeBytes: free, ImageBytes: images})
}

// deployThin is like deploy, but it creates the claims as directories and converts them.
func (m *mirrorNodes) deployThin(claims ...string) (primary, mirror string) {
	m.T.Helper()
	m.EditNode(m.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	for _, claim := range claims {
		m.PutClaim(claim, corev1.ReadWriteOnce)
	}
	m.Deploy("db", 1, "db:v1", leadertest.MountClaims(claims...), leadertest.Recreate)
	m.run(10 * time.Second)

	primary = m.VolumeNode(claims[0])
	own := map[string]int64{}
	for _, claim := range claims {
		own[m.VolumeOf(claim).Name] = 1
	}
	if _, err := m.Leader().PlaceVolumes(primary, reports.Places{Own: own}); err != nil {
		m.T.Fatal(err)
	}
	m.run(time.Second)

	for _, claim := range claims {
		if err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey(claim), storage.ToMirrored); err != nil {
			m.T.Fatal(err)
		}
		m.run(2 * time.Second)

		done := copyDone
		done.Since = m.VolumeStateOf(claim).Move.Since
		m.copyOn(primary, claim).Conversion = done
		m.run(10 * time.Second)
	}

	mirror = m.record(claims[0]).Members[1].Node
	for _, claim := range claims {
		m.want(claim, primary, mirror)
	}
	m.reportThin(primary, roomy)
	m.reportThin(mirror, roomy)
	return primary, mirror
}

// wantAutomatic checks that the claim "data" has a thin volume as large as the disks.
func (m *mirrorNodes) wantAutomatic() {
	m.T.Helper()
	own := m.ownership()
	record := m.record("data")
	if !own.Mirrored || !own.Thin || !record.Thin || own.DeviceSize < 100*gib || record.Size != storage.MirrorSize(m.VolumeOf("data")) {
		m.T.Fatalf("the volume is %+v with the record %+v, want a thin one of at least 100 GiB", own, record)
	}
}

func (m *mirrorNodes) wantNotThin() {
	m.T.Helper()
	if own := m.ownership(); own.Thin || own.DeviceSize != 0 {
		m.T.Errorf("the volume is %+v, want neither Thin nor DeviceSize", own)
	}
}

func TestConversionGivesAutomaticVolume(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		for _, node := range m.names {
			m.reportRoom(node, 200*mib) // less than the claim's size
		}

		m.convert(storage.ToMirrored)
		m.progress(copyDone)
		m.wantKind(storage.ToMirrored)
		m.wantAutomatic()
		if inSync := m.record("data").InSync(); len(inSync) != 2 {
			t.Errorf("the copies %v are in sync, want two", inSync)
		}

		m.convert(storage.ToDirectory)
		m.progress(copyDone)
		m.wantKind(storage.ToDirectory)
		m.wantNotThin()
	})
}

func TestThinConversionNeedsRoomForTheData(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		owner := m.VolumeNode("data")
		reportReplica(m.World, "data", reports.Report{Node: replicasOf(m.World, "data")[0].Node, At: time.Now(), Files: 2, Bytes: 3 * gib})
		m.run(time.Second)
		m.reportRoom(owner, 2*gib)

		err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey("data"), storage.ToMirrored)
		if err == nil || !strings.Contains(err.Error(), "has less than the 3.") {
			t.Errorf("ConvertVolume = %v, want a refusal that names the 3 GiB of data", err)
		}
		m.wantNotThin()
	})
}

func TestFullDiskCancelsThinConversion(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		m.convert(storage.ToMirrored)
		m.progress(copyReady)

		m.copyOn(m.VolumeNode("data"), "data").Full = true
		m.run(10 * time.Second)
		m.wantKind(storage.ToDirectory)
		m.wantNotThin()
		if why := m.VolumeStateOf("data").ConversionProblem; !strings.Contains(why, "enough free disk space") {
			t.Errorf("the conversion was canceled because %q, want the lack of space", why)
		}
	})
}

// awaitAutomatic makes the directory "data" look like the restored files of an automatic volume.
// The leader must be stopped.
func (m *mirrorNodes) awaitAutomatic() {
	recorded := m.VolumeStateOf("data")
	recorded.AwaitsMirror = true
	m.Put(recorded)

	pv := m.VolumeOf("data")
	own := storage.OwnershipOf(pv)
	own.Thin = true
	own.DeviceSize = gib
	storage.SetOwnership(pv, own)
	m.Put(pv)
}

func TestRestoredDataBecomesAutomatic(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		m.StopLeader()
		m.awaitAutomatic()
		m.StartLeader()

		m.run(10 * time.Second)
		m.progress(copyDone)
		m.wantKind(storage.ToMirrored)
		m.wantAutomatic()
	})
}

func TestRestoredAutomaticDataStaysDirectoryOnTwoNodes(t *testing.T) {
	withMirrors(t, 2, func(m *mirrorNodes) {
		m.deployDirectory()
		m.StopLeader()
		m.awaitAutomatic()
		m.StartLeader()

		m.run(20 * time.Second)
		m.wantKind(storage.ToDirectory)
		if s := m.VolumeStateOf("data"); s.AwaitsMirror || s.Mirror != nil || s.Move != nil {
			t.Errorf("the volume's state is %+v, want a plain directory", s)
		}
	})
}

func TestAutomaticVolumeGrowsAtOnce(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		m.reportThin(primary, atHeadroom)
		m.reportThin(mirror, atHeadroom)
		before := m.record("data").Size

		request := func(size string) {
			claim := m.dataClaim()
			claim.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse(size)
			m.Put(claim)
		}
		request("50Gi")
		m.wantCapacity("50Gi")
		if size := m.record("data").Size; size != before {
			t.Errorf("the device has %d bytes, want %d as before", size, before)
		}

		request("200Gi")
		m.run(10 * time.Second)
		if size := m.record("data").Size; size != 200*gib {
			t.Errorf("the device has %d bytes, want 200 GiB although the disks have no room for that", size)
		}
	})
}

func TestUndeletedThinVolumeDoesNotWait(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, _ := m.deployThin("data")
		if nodes := m.deleteData(); len(nodes) > 0 {
			t.Errorf("the volume gives up a reservation on %v, but has none", nodes)
		}

		m.reportThin(primary, atHeadroom)
		m.undeleteData()
		m.wantPodOn(primary)
		m.wantAutomatic()
	})
}

func TestRecoveredVolumeStaysAutomatic(t *testing.T) {
	for name, forget := range map[string]func(*mirrorNodes){
		"forgotten volume": func(m *mirrorNodes) {
			name := m.VolumeOf("data").Name
			m.Delete(state.Key{Kind: object.KindPersistentVolume, Name: name})
			m.Delete(state.Key{Kind: object.KindVolumeState, Name: name})
		},
		"earlier reserved volume": func(m *mirrorNodes) {
			recorded := m.VolumeStateOf("data")
			recorded.Mirror.Revision = 1
			recorded.Mirror.Thin = false
			recorded.Mirror.Size = gib
			m.Put(recorded)

			pv := m.VolumeOf("data")
			storage.SetOwnership(pv, storage.Ownership{Generation: 1, Mirrored: true})
			m.Put(pv)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.deployThin("data")
				m.StopLeader()
				forget(m)
				m.startRecoveredLeader()
				m.run(5 * time.Minute)
				m.wantAutomatic()
			})
		})
	}
}

func TestThinMoveNeedsRoomForTheData(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		target := m.spare(primary, mirror)
		m.reportThin(mirror, atHeadroom)
		m.reportThin(target, 25*gib) // 10 GiB are headroom

		for _, node := range []string{mirror, target} {
			_, err := m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("data"), node)
			if err == nil || !strings.Contains(err.Error(), "has no room") {
				t.Errorf("a move to %s returned %v, want a refusal", node, err)
			}
		}

		m.reportThin(target, 35*gib)
		if _, err := m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("data"), target); err != nil {
			t.Fatal(err)
		}
		m.run(time.Minute)
		m.wantPodOn(target)
	})
}
