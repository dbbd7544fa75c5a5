package replica_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/damage"
)

var (
	copyReady = storage.ConversionProgress{Percent: 100, Ready: true}
	copyDone  = storage.ConversionProgress{Percent: 100, Ready: true, Done: true}
)

// bothWays runs a test for each direction of a conversion, with a running Pod that uses the claim
// "data".
func bothWays(t *testing.T, test func(m *mirrorNodes, to storage.Conversion)) {
	t.Helper()
	for _, to := range []storage.Conversion{storage.ToMirrored, storage.ToDirectory} {
		t.Run("to "+string(to), func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				if to == storage.ToMirrored {
					m.deployDirectory()
				} else {
					m.putMirroredClaim("data", nil)
					m.deploy("data")
				}
				test(m, to)
			})
		})
	}
}

func (m *mirrorNodes) deployDirectory() {
	m.EditNode(m.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	m.PutClaim("data", corev1.ReadWriteOnce)
	m.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), leadertest.Recreate)
	m.run(10 * time.Second)
	if _, err := m.Leader().PlaceVolumes(m.VolumeNode("data"), reports.Places{Own: map[string]int64{m.VolumeOf("data").Name: 1}}); err != nil {
		m.T.Fatal(err)
	}
	m.run(time.Second)
}

func (m *mirrorNodes) convert(to storage.Conversion) {
	m.T.Helper()
	if err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey("data"), to); err != nil {
		m.T.Fatal(err)
	}
	m.run(2 * time.Second)
}

// progress makes the owner report on the conversion that it has been assigned.
func (m *mirrorNodes) progress(p storage.ConversionProgress) {
	m.T.Helper()
	owner := m.VolumeNode("data")
	p.Since = m.AssignmentOf(owner).Mirrors[m.VolumeOf("data").Name].Conversion.Since
	if p.Since.IsZero() {
		m.T.Fatalf("node %s has no conversion; events: %v", owner, m.Events("data"))
	}
	m.copyOn(owner, "data").Conversion = p
	m.run(10 * time.Second)
}

func (m *mirrorNodes) ownership() storage.Ownership { return storage.OwnershipOf(m.VolumeOf("data")) }

// wantKind checks the kind of the volume, and that a ready Pod uses that kind.
func (m *mirrorNodes) wantKind(kind storage.Conversion) {
	m.T.Helper()
	m.wantPodOn(m.VolumeNode("data"))
	own := m.ownership()
	bound := core.PodVolumesOf(m.OnlyPod().Annotations)["data"]
	if want := kind == storage.ToMirrored; own.Mirrored != want || bound.Mirrored != want || !want && bound.Generation != own.Generation {
		m.T.Fatalf("the volume is %+v and its Pod has %+v, want a %s volume", own, bound, kind)
	}
}

func opposite(to storage.Conversion) storage.Conversion {
	if to == storage.ToMirrored {
		return storage.ToDirectory
	}
	return storage.ToMirrored
}

// A new leader takes over after every step.
func TestConversionSwitchesOnlyWhenDone(t *testing.T) {
	t.Parallel()
	bothWays(t, func(m *mirrorNodes, to storage.Conversion) {
		newLeader := func() {
			m.StopLeader()
			m.StartLeader()
			m.run(10 * time.Second)
		}
		owner := m.VolumeNode("data")
		id := m.VolumeOf("data").Name
		pod := m.OnlyPod().UID
		before := m.ownership()
		yields := func() bool {
			newer, err := m.Leader().PlaceVolumes(owner, reports.Places{Own: map[string]int64{id: before.Generation}})
			if err != nil {
				m.T.Fatal(err)
			}
			return newer[id] > before.Generation
		}
		m.convert(to)
		m.progress(storage.ConversionProgress{Percent: 40})
		newLeader()
		m.wantKind(opposite(to))
		if m.OnlyPod().UID != pod || m.VolumeStateOf("data").Move.Percent != 40 {
			m.T.Fatalf("during the first pass, the move is %+v; want 40%% and the same Pod", m.VolumeStateOf("data").Move)
		}

		m.progress(copyReady)
		newLeader()
		if m.AppPodsByNode("db")[owner] != 0 || m.ownership().Mirrored != before.Mirrored || to == storage.ToMirrored && yields() {
			m.T.Fatalf("during the final copy, Pods are on %v and the volume is %+v; want no Pod and the old volume", m.AppPodsByNode("db"), m.ownership())
		}

		m.progress(copyDone)
		newLeader()
		m.wantKind(to)
		if m.VolumeNode("data") != owner || m.VolumeStateOf("data").Move != nil || m.ownership().Generation <= before.Generation || to == storage.ToMirrored && !yields() {
			m.T.Errorf("the volume is on %s with the state %+v; want it on %s with a new generation", m.VolumeNode("data"), m.VolumeStateOf("data"), owner)
		}
		copies := 0
		for _, node := range m.names {
			copies += len(m.copies[node])
		}
		if to == storage.ToMirrored && len(m.record("data").InSync()) != 2 || to == storage.ToDirectory && (copies != 0 || len(m.VolumeStateOf("data").Replicas) != 1) {
			m.T.Errorf("the nodes have %d mirrored copies, and the state is %+v", copies, m.VolumeStateOf("data"))
		}
	})
}

func TestConversionIsCanceledAtEachStep(t *testing.T) {
	t.Parallel()
	for step, progress := range map[string]storage.ConversionProgress{"first pass": {Percent: 10}, "final copy": copyReady} {
		for cause, interrupt := range map[string]func(*mirrorNodes, storage.Conversion){
			"user": func(m *mirrorNodes, to storage.Conversion) { m.convert(opposite(to)) },
			"no space": func(m *mirrorNodes, _ storage.Conversion) {
				m.progress(storage.ConversionProgress{Problem: "not enough space", Full: true})
			},
			"errors": func(m *mirrorNodes, _ storage.Conversion) {
				m.progress(storage.ConversionProgress{Problem: "input/output error"})
			},
			"power loss": func(m *mirrorNodes, _ storage.Conversion) {
				owner := m.VolumeNode("data")
				m.PowerOff(owner)
				m.run(time.Minute)
				m.Restore(owner)
			},
		} {
			t.Run(step+"/"+cause, func(t *testing.T) {
				bothWays(t, func(m *mirrorNodes, to storage.Conversion) {
					m.convert(to)
					m.progress(progress)
					first := m.VolumeStateOf("data")
					target := m.ownership().Generation
					interrupt(m, to)
					m.run(time.Minute)
					m.wantKind(opposite(to))
					if m.VolumeStateOf("data").Move != nil {
						m.T.Fatalf("the conversion continues: %+v", m.VolumeStateOf("data").Move)
					}

					// The Pod has written again, so nothing from the first attempt may count.
					m.convert(to)
					late := copyDone
					late.Since = first.Move.Since
					m.copyOn(m.VolumeNode("data"), "data").Conversion = late
					m.run(10 * time.Second)
					m.wantKind(opposite(to))
					m.progress(copyDone)
					m.wantKind(to)
					if to == storage.ToMirrored && m.record("data").Member(first.Mirror.Primary).Image != "" || m.ownership().Generation <= target {
						m.T.Errorf("the second attempt reused the target of the first: %+v, generation %d", m.VolumeStateOf("data").Mirror, m.ownership().Generation)
					}
				})
			})
		}
	}
}

func TestConversionRespectsBudgetAndExcludesMoves(t *testing.T) {
	t.Parallel()
	bothWays(t, func(m *mirrorNodes, to storage.Conversion) {
		m.PutBudget("db", 1)
		m.convert(to)
		m.progress(copyReady)
		m.wantKind(opposite(to))
		if m.VolumeStateOf("data").Move.Problem == "" {
			m.T.Error("the conversion does not report the budget")
		}
		if _, err := m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("data"), ""); err == nil || !strings.Contains(err.Error(), "is being converted") {
			m.T.Errorf("MoveVolume = %v, want a refusal", err)
		}
	})
}

func TestConversionIsRefused(t *testing.T) {
	t.Parallel()
	shrinkDisk := func(n *corev1.Node) { delete(n.Status.Allocatable, corev1.ResourceEphemeralStorage) }
	for want, prepare := range map[string]func(m *mirrorNodes, owner string){
		"is not ready":  func(m *mirrorNodes, owner string) { m.PowerOff(owner) },
		"has less than": func(m *mirrorNodes, owner string) { m.EditNode(owner, shrinkDisk) },
		"no other node": func(m *mirrorNodes, owner string) {
			for _, node := range m.names {
				if node != owner {
					m.EditNode(node, shrinkDisk)
				}
			}
		},
	} {
		t.Run(want, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.deployDirectory()
				prepare(m, m.VolumeNode("data"))
				m.run(10 * time.Second)
				err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey("data"), storage.ToMirrored)
				if err == nil || !strings.Contains(err.Error(), want) || m.VolumeStateOf("data").Move != nil {
					t.Errorf("ConvertVolume = %v, want a refusal with %q", err, want)
				}
			})
		})
	}
}

// A replica of restored data would only slow down its conversion, unless that cannot finish.
func TestRestoredDataIsReplicatedOnlyIfItsConversionFails(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		targets := func() []string {
			return m.AssignmentOf(m.VolumeNode("data")).Volumes[m.VolumeOf("data").Name].Replicas
		}

		s := m.VolumeStateOf("data")
		s.AwaitsMirror = true
		m.Put(s)
		m.run(10 * time.Second)
		if got := targets(); len(got) > 0 {
			t.Errorf("the data is sent to %v during its conversion", got)
		}

		m.progress(storage.ConversionProgress{Problem: "not enough space", Full: true})
		m.run(10 * time.Second)
		if len(targets()) == 0 {
			t.Error("the data is not replicated although its conversion has failed")
		}
	})
}

// A move can start before an interrupted conversion restarts, as if the claim is undeleted during a drain.
func TestRestoredDataIsSentToTheTargetOfItsMove(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		s := m.VolumeStateOf("data")
		target := s.Replicas[0].Node
		s.AwaitsMirror = true
		s.Move = &storage.VolumeMove{To: target, Since: time.Now().UTC()}
		m.Put(s)
		m.run(10 * time.Second)

		entry := m.AssignmentOf(m.VolumeNode("data")).Volumes[m.VolumeOf("data").Name]
		if entry.Move == nil || !slices.Contains(entry.Replicas, target) {
			t.Errorf("the owner has the move %+v and sends the data to %v, want a move and a transfer to %s", entry.Move, entry.Replicas, target)
		}
	})
}

// A restored directory must not be used in place of the mirrored volume that the claim asks for.
func TestRestoredDataWaitsForItsConversion(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.deployDirectory()
		owner := m.VolumeNode("data")
		s := m.VolumeStateOf("data")
		s.AwaitsMirror = true
		m.Put(s)
		m.run(10 * time.Second)
		m.progress(storage.ConversionProgress{Problem: "not enough space", Full: true})
		m.PowerOff(owner)
		m.run(time.Minute)
		m.Restore(owner)
		m.run(time.Minute)
		if m.ReadyPods("db") != 0 || m.Events("data")["ConversionFailed"] == 0 {
			t.Fatalf("%d Pods are ready, with the events %v; want none, and a warning", m.ReadyPods("db"), m.Events("data"))
		}
		m.progress(copyDone)
		m.wantKind(storage.ToMirrored)
	})
}

func TestDamagedVolumeStaysMirrored(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.deploy("data")
		m.convert(storage.ToDirectory)

		m.copyOn(m.VolumeNode("data"), "data").Results.Affected = damage.Report{Files: []damage.File{{Path: "ledger"}}}
		m.progress(copyReady)
		if m.Events("data")["ConversionFailed"] == 0 {
			t.Errorf("the conversion was not canceled; events: %v", m.Events("data"))
		}
		m.wantKind(storage.ToMirrored)

		err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey("data"), storage.ToDirectory)
		if err == nil || !strings.Contains(err.Error(), "has 1 damaged file") {
			t.Errorf("the next request returned %v, want a refusal", err)
		}
	})
}
