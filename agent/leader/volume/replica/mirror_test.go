package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// mirrorNodes plays the nodes' part in mirrored volumes: it stores records, reports copies, and
// makes the primaries' proposals. It has no data; the engine's own simulation covers that.
type mirrorNodes struct {
	*leadertest.World
	names  []string
	copies map[string]map[string]*storage.MirrorCopy // by node and volume ID
	// behind has the nodes whose copies cannot catch up, or single copies as NODE/VOLUME.
	behind  map[string]bool
	retired map[string][]storage.RetiredCopy // by node
	// holdReverts keeps primaries from completing a revert. revertErrors has the problem with which
	// they fail, by VOLUME/TARGET.
	holdReverts  bool
	revertErrors map[string]string
	// reverted has the snapshot to which each volume was last reverted, by volume ID.
	reverted map[string]string
}

func withMirrors(t *testing.T, nodes int, test func(*mirrorNodes)) {
	t.Helper()
	m := &mirrorNodes{
		copies:       map[string]map[string]*storage.MirrorCopy{},
		behind:       map[string]bool{},
		retired:      map[string][]storage.RetiredCopy{},
		revertErrors: map[string]string{},
		reverted:     map[string]string{},
	}
	for i := range nodes {
		m.names = append(m.names, fmt.Sprint("n", i+1))
	}
	leadertest.Run(t, m.names, func(w *leadertest.World) {
		m.World = w
		for _, name := range m.names {
			w.EditNode(name, addDisk)
		}
		test(m)
	})
}

func addDisk(n *corev1.Node) {
	n.Status.Allocatable[corev1.ResourceEphemeralStorage] = resource.MustParse("100Gi")
}

// run lets time pass while the nodes act.
func (m *mirrorNodes) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(max(100*time.Millisecond, d/100)) {
		for _, node := range m.names {
			if m.up(node) {
				m.act(node)
			}
		}
	}
}

func (m *mirrorNodes) up(node string) bool {
	power, agent := m.NodeState(node)
	return power && agent
}

func (m *mirrorNodes) act(node string) {
	if m.copies[node] == nil {
		m.copies[node] = map[string]*storage.MirrorCopy{}
	}
	for id, entry := range m.AssignmentOf(node).Mirrors {
		c := m.copies[node][id]
		if image := entry.Record.On(node).Image; c == nil || c.Image != image && entry.Record.After(c.Record) {
			c = &storage.MirrorCopy{Volume: id, Image: image, Status: mirrorstate.Status{Blank: true}}
			c.Snapshots.Known = true
			m.copies[node][id] = c
		}
		if entry.Record.After(c.Record) {
			c.Record = entry.Record
			c.Restored = c.Restored && !c.Record.IsForced()
		}

		c.Epoch = 0
		c.Released = (time.Time{})
		if c.Record.Primary == c.Image && !c.Failed && !c.Restored && (!c.Blank || !c.Record.Formatted) {
			m.lead(node, c)
			if !slices.ContainsFunc(m.Pods(), func(p *corev1.Pod) bool { return p.Spec.NodeName == node && core.UsesVolume(p, id) }) {
				c.Released = entry.Release
			}
			m.cut(c, entry.Cut)
			m.revert(c, entry.Revert)
		}
	}
	var report []storage.MirrorCopy
	for _, c := range m.copies[node] {
		report = append(report, *c)
	}
	// This fails while there is no leader.
	cleanup, _ := m.Leader().ReportMirrors(node, storage.MirrorReport{Copies: report, Retired: m.retired[node]})
	for _, id := range cleanup.Unneeded {
		delete(m.copies[node], id)
	}
	m.deleteSnapshots(node, cleanup.Snapshots)
}

// lead resyncs the mirrors that can be reached, and proposes them as the set.
func (m *mirrorNodes) lead(node string, c *storage.MirrorCopy) {
	p := mirrorstate.Proposal{Generation: c.Record.Generation, Revision: c.Record.Revision, Term: "term-" + c.Image, Formatted: true}
	for _, member := range c.Record.Members {
		other := m.copies[member.Node][c.Volume]
		behind := m.behind[member.Node] || m.behind[member.Node+"/"+c.Volume]
		if other == c || other != nil && other.Image == member.Image && m.up(member.Node) && !behind && !other.Failed {
			other.Blank = false
			other.Restored = false
			p.InSync = append(p.InSync, member.Image)
		}
	}
	if p.Term != c.Record.Term || !slices.Equal(p.InSync, c.Record.InSync()) {
		if r, err := m.Leader().ProposeMirror(m.Ctx, node, c.Volume, p); err == nil && r.After(c.Record) {
			c.Record = r
		}
	}
	if c.Record.Term == p.Term {
		c.Epoch = c.Record.Epoch
	}
}

func (m *mirrorNodes) putMirroredClaim(name string, annotations map[string]string) {
	c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("claim-" + name), Annotations: annotations}}
	c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	c.Spec.StorageClassName = new(storage.ClassMirrored)
	c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	c.Status.Phase = corev1.ClaimPending
	m.Put(c)
}

// deploy runs a Pod with the claims, which must exist. It keeps the copies off the leader if there
// are enough other nodes.
func (m *mirrorNodes) deploy(claims ...string) (primary, mirror string) {
	m.T.Helper()
	if len(m.names) > 2 {
		m.EditNode(m.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	}
	m.Settle()
	m.Deploy("db", 1, "db:v1", leadertest.MountClaims(claims...), leadertest.Recreate)
	m.run(10 * time.Second)
	r := m.record(claims[0])
	return r.PrimaryNode(), r.Members[len(r.Members)-1].Node
}

func (m *mirrorNodes) record(claim string) mirrorstate.Record {
	m.T.Helper()
	s := m.VolumeStateOf(claim).Mirror
	if s == nil {
		m.T.Fatalf("%s has no mirror record", claim)
	}
	return s.Record
}

func (m *mirrorNodes) copyOn(node, claim string) *storage.MirrorCopy {
	return m.copies[node][m.VolumeOf(claim).Name]
}

// want checks a volume's primary and the nodes of its other copies that are in sync.
func (m *mirrorNodes) want(claim, primary string, inSync ...string) {
	m.T.Helper()
	r := m.record(claim)
	var got []string
	for _, member := range r.Members {
		if member.InSync && member.Image != r.Primary {
			got = append(got, member.Node)
		}
	}

	slices.Sort(got)
	if r.PrimaryNode() != primary || m.VolumeNode(claim) != primary || !slices.Equal(got, slices.Sorted(slices.Values(inSync))) {
		m.T.Fatalf("%s has the owner %s, the primary %s and mirrors in sync on %v; want %s and %v; events: %v",
			claim, m.VolumeNode(claim), r.PrimaryNode(), got, primary, inSync, m.Events(claim))
	}
}

func (m *mirrorNodes) wantPodOn(node string) {
	m.T.Helper()
	if got := m.AppPodsByNode("db"); got[node] != 1 || m.ReadyPods("db") != 1 {
		m.T.Fatalf("Pods are on %v with %d ready, want one ready Pod on %s", got, m.ReadyPods("db"), node)
	}
}

func TestMirroredVolumesFailOverTogether(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.putMirroredClaim("wal", nil)
		primary, mirror := m.deploy("data", "wal")
		m.want("data", primary, mirror)
		m.want("wal", primary, mirror)
		if bound := core.PodVolumesOf(m.OnlyPod().Annotations)["data"]; !bound.Mirrored || len(m.AssignmentOf(mirror).Volumes) > 0 {
			t.Errorf("the Pod has the volume %+v and the mirror has the directories %v; want only mirrored volumes", bound, m.AssignmentOf(mirror).Volumes)
		}

		m.PowerOff(primary)
		m.run(5 * time.Second)
		m.want("data", mirror)
		m.want("wal", mirror)
		m.wantPodOn(mirror)
		if f := m.VolumeStateOf("data").Mirror.Failover; f == nil || f.From != primary || f.To != mirror || f.Forced {
			t.Errorf("recorded failover = %+v, want one from %s to %s that is not forced", f, primary, mirror)
		}

		m.Restore(primary)
		m.run(time.Minute)
		m.want("data", mirror, primary)
		m.wantPodOn(mirror)
	})
}

func TestMirroredStatefulSetFailsOver(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.EditNode(m.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		m.putMirroredClaim("data-db-0", nil)
		m.PutStatefulSet("db", 1, "db:v1", leadertest.ClaimTemplate("1Gi"))
		m.run(10 * time.Second)
		r := m.record("data-db-0")
		m.PowerOff(r.PrimaryNode())
		m.run(5 * time.Second)
		if pod := m.OnlyPod(); pod.Spec.NodeName != r.Members[1].Node || pod.Status.Phase != corev1.PodRunning {
			t.Errorf("the Pod is %s on %q, want it running on %s", pod.Status.Phase, pod.Spec.NodeName, r.Members[1].Node)
		}
	})
}

func TestStaleMirrorIsPromotedOnlyByForce(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.behind[mirror] = true
		m.run(time.Second)
		since := m.VolumeStateOf("data").Mirror.StaleSince[mirror]
		old := m.record("data")
		m.PowerOff(primary)
		m.run(20 * time.Minute)
		m.want("data", primary)
		if m.Events("data")["FailoverImpossible"] == 0 {
			t.Errorf("events = %v, want FailoverImpossible", m.Events("data"))
		}
		loss := "writes after " + since.Format("2006-01-02 15:04:05") + " UTC are lost"
		for _, consent := range []failover.Consent{failover.Preview, failover.NodeIsOff} {
			if _, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), consent); err == nil || !strings.Contains(err.Error(), loss) {
				t.Errorf("FailoverVolume with consent %d = %v, want a refusal with %q", consent, err, loss)
			}
		}

		m.copyOn(mirror, "data").Partial = true
		m.run(time.Second)
		if _, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force); err == nil {
			t.Fatal("a copy in the middle of a resync was promoted")
		}
		m.copyOn(mirror, "data").Partial = false
		m.run(time.Second)
		if summary, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force); err != nil || !strings.Contains(summary, loss) {
			t.Fatalf("forced FailoverVolume = %q, %v; want a summary with %q", summary, err, loss)
		}
		m.run(10 * time.Second)
		m.want("data", mirror)
		m.wantPodOn(mirror)
		if m.record("data").Member(old.Primary).Image != "" {
			t.Error("the old primary's image is still a member, so its newer data would be overwritten")
		}
	})
}

func TestGroupFailsOverOnlyToNodeInSyncForAll(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.putMirroredClaim("wal", nil)
		primary, mirror := m.deploy("data", "wal")
		m.copyOn(mirror, "wal").Failed = true
		m.run(time.Second)
		m.PowerOff(primary)
		m.run(time.Minute)
		m.want("data", primary, mirror)
		m.want("wal", primary)
	})
}

func TestDirectoryKeepsMirroredVolumeFromFailingOver(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.PutClaim("uploads", corev1.ReadWriteOnce)
		primary, mirror := m.deploy("data", "uploads")
		reportReplica(m.World, "uploads", reports.Report{Node: mirror, At: time.Now(), Files: 2})
		m.PowerOff(primary)
		m.run(time.Minute)
		m.want("data", primary, mirror)

		summary, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		if err != nil || !strings.Contains(summary, "later writes are lost") {
			t.Fatalf("FailoverVolume = %q, %v; want a summary of the directory's loss", summary, err)
		}
		m.run(10 * time.Second)
		m.want("data", mirror)
		m.wantPodOn(mirror)
	})
}

func TestPrimaryWithoutDataIsReplaced(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(*storage.MirrorCopy){
		"reinstalled": func(c *storage.MirrorCopy) { c.Blank = true },
		"disk failures": func(c *storage.MirrorCopy) {
			c.Failed = true
			c.Problem = "input/output error"
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				primary, mirror := m.deploy("data")
				damage(m.copyOn(primary, "data"))
				m.run(10 * time.Second)
				if got := m.record("data").PrimaryNode(); got != mirror {
					t.Fatalf("the primary is on %s, want %s", got, mirror)
				}
				m.wantPodOn(mirror)
			})
		})
	}
}

// The record can list a mirror as in sync although that node has since lost its disk.
func TestBlankMirrorIsNotPromoted(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.copyOn(mirror, "data").Blank = true
		m.act(mirror)
		m.PowerOff(primary)
		m.run(time.Minute)
		m.want("data", primary, mirror)
	})
}

// All nodes lose power one after the other. The mirror was promoted but never started.
func TestOldPrimaryResumesIfItsSuccessorNeverStarted(t *testing.T) {
	withMirrors(t, 5, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.PowerOff(primary)
		time.Sleep(5 * time.Second)
		m.want("data", mirror, primary)
		m.PowerOff(mirror)
		m.Restore(primary)
		m.run(2 * time.Minute)
		m.want("data", primary)
		m.wantPodOn(primary)
	})
}

func TestLostMirrorIsReplacedAfterDelay(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.PowerOff(mirror)
		m.run(4 * time.Minute)
		m.want("data", primary)
		m.run(3 * time.Minute)
		spare := slices.DeleteFunc(slices.Clone(m.names), func(n string) bool { return n == m.Self || n == primary || n == mirror })[0]
		m.want("data", primary, spare)
		m.Restore(mirror)
		m.run(time.Minute)
		if len(m.record("data").Members) != 2 || m.copyOn(mirror, "data") != nil {
			t.Errorf("members = %v, and %s has the copy %+v; want that copy removed", m.record("data").Members, mirror, m.copyOn(mirror, "data"))
		}
	})
}

// A flapping node gets no new Pods, except those whose volumes it has.
func TestMirrorOnFlappingNodeIsKeptAndTakesOver(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		for range 5 {
			m.PowerOff(mirror)
			m.run(15 * time.Second)
			m.Restore(mirror)
			m.run(5 * time.Second)
		}
		m.run(30 * time.Second)
		m.want("data", primary, mirror)
		m.PowerOff(primary)
		m.run(10 * time.Second)
		m.want("data", mirror)
		m.wantPodOn(mirror)
	})
}

func TestLastGoodCopyIsKept(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.EditNode(mirror, func(n *corev1.Node) { n.Spec.Unschedulable = true }) // prevents the failover
		m.PowerOff(primary)
		m.run(10 * time.Second)
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](m.World, leadertest.MustGet(m.World, leadertest.ClaimKey("data")))
		claim.Annotations = map[string]string{storage.AnnotationCopies: "0"}
		m.Put(claim)
		m.run(time.Minute)
		m.want("data", primary, mirror)
	})
}

func TestNumberOfMirrors(t *testing.T) {
	withMirrors(t, 2, func(m *mirrorNodes) {
		m.putMirroredClaim("data", map[string]string{storage.AnnotationCopies: "2"})
		primary, _ := m.deploy("data")
		m.want("data", primary)
		m.Join("n3", addDisk)
		m.names = append(m.names, "n3")
		m.run(time.Minute)
		m.want("data", primary, slices.DeleteFunc(slices.Clone(m.names), func(n string) bool { return n == primary })...)
	})
}

func TestMirroredVolumeMovesWithOneRestart(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		target := slices.DeleteFunc(slices.Clone(m.names), func(n string) bool { return n == m.Self || n == primary || n == mirror })[0]
		m.behind[target] = true
		pod := m.OnlyPod().UID
		if _, err := m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("data"), target); err != nil {
			t.Fatal(err)
		}
		m.run(20 * time.Second)
		m.want("data", primary, mirror)
		if m.OnlyPod().UID != pod || m.OnlyPod().DeletionTimestamp != nil {
			t.Fatal("the Pod was stopped before the target was in sync")
		}

		delete(m.behind, target)
		m.act(primary)
		time.Sleep(20 * time.Second) // the primary has not confirmed that it has flushed everything
		if got := m.record("data").PrimaryNode(); got != primary {
			t.Fatalf("the volume moved to %s before its primary had released it", got)
		}
		m.run(20 * time.Second)
		m.wantPodOn(target)
		if r := m.record("data"); r.PrimaryNode() != target || len(r.Members) != 2 || len(r.InSync()) != 2 || m.VolumeStateOf("data").Mirror.Failover != nil {
			t.Errorf("state = %+v, want the primary on %s, one mirror in sync and no failover", m.VolumeStateOf("data").Mirror, target)
		}
	})
}

func TestOnlyThePrimaryChangesTheSet(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		r := m.record("data")
		id := m.VolumeOf("data").Name
		alone := mirrorstate.Proposal{Revision: r.Revision, Term: r.Term, InSync: []string{r.Primary}}
		if _, err := m.Leader().ProposeMirror(m.Ctx, mirror, id, alone); !errors.Is(err, mirrorstate.ErrInvalid) {
			t.Errorf("a mirror's proposal returned %v, want %v", err, mirrorstate.ErrInvalid)
		}
		m.PowerOff(primary)
		time.Sleep(5 * time.Second)
		got, err := m.Leader().ProposeMirror(m.Ctx, primary, id, alone)
		if err != nil || got.PrimaryNode() != mirror || !got.On(mirror).InSync {
			t.Errorf("a deposed primary's proposal returned %+v, %v; want the record that deposes it", got, err)
		}
	})
}

// The recovered log says that the mirror is in sync, but the primary has continued without it.
func TestRecoveryDoesNotPromoteForgottenStaleMirror(t *testing.T) {
	t.Parallel()
	for name, forgetVolume := range map[string]bool{"an older record": false, "no volume": true} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 4, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				primary, mirror := m.deploy("data")
				volume := m.VolumeOf("data").Name
				old := m.VolumeStateOf("data")
				m.PowerOff(mirror)
				m.behind[mirror] = true
				m.run(5 * time.Second)
				m.StopLeader()
				m.PowerOff(primary)
				m.Restore(mirror)
				m.Put(old)
				if forgetVolume {
					m.Delete(state.Key{Kind: object.KindPersistentVolume, Name: volume})
					m.Delete(state.Key{Kind: object.KindVolumeState, Name: volume})
				}
				for _, node := range m.names {
					m.Delete(state.Key{Kind: object.KindVolumeAssignment, Name: node})
				}
				m.Configure(func(cfg *leader.Config) { cfg.Generation = func() uint64 { return 1 } })
				m.StartLeader()
				m.run(5 * time.Minute)
				if s := m.VolumeStateOf("data").Mirror; s != nil && (s.PrimaryNode() != primary || s.Generation != 0) {
					t.Fatalf("without the primary's record, the state became %+v", s)
				}

				m.Restore(primary)
				m.run(2 * time.Minute)
				m.want("data", primary)
				m.wantPodOn(primary)
				if r := m.record("data"); !r.Formatted || r.Primary != old.Mirror.Primary {
					t.Errorf("record = %+v, want the volume with the image %s", r, old.Mirror.Primary)
				}
			})
		})
	}
}

func TestMirrorIsGivenImagesOfPods(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		_, mirror := m.deploy("data")
		for _, image := range []string{"db:v1", "db:v2"} {
			m.Deploy("db", 1, image, leadertest.MountClaims("data"), leadertest.Recreate)
			m.run(10 * time.Second)
			images := m.AssignmentOf(mirror).Mirrors[m.VolumeOf("data").Name].Images
			if _, ok := images[image]; !ok || len(images) != 1 {
				t.Errorf("the mirror's images are %v, want only %s", images, image)
			}
		}
	})
}
