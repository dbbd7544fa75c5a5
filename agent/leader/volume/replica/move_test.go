package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// moved fails the test unless a claim's data has left a node with all its lines, and is written to
// again.
func (d *disks) moved(claim, from string, before []int) {
	d.T.Helper()
	if now := d.VolumeNode(claim); now == from {
		d.T.Fatalf("the data is still on %s, its volume %v, events %v", from, d.VolumeOf(claim).Annotations, d.Events(claim))
	}
	d.whole(claim, before)
}

// whole fails the test unless all lines are there, and new ones come.
func (d *disks) whole(claim string, before []int) {
	d.T.Helper()
	now := d.lines(claim)
	for _, n := range before {
		if !slices.Contains(now, n) {
			d.T.Fatalf("line %d of %d is lost", n, len(before))
		}
	}
	time.Sleep(time.Second)
	if later := d.lines(claim); len(later) <= len(now) {
		d.T.Errorf("nobody writes to %s on %s: the Pods are on %v, as %q", claim, d.VolumeNode(claim), d.PodsByNode(), d.UnschedulableMessage())
	}
}

// setKeeps has the Pods of a StatefulSet mount claims.
func setKeeps(claims ...string) func(*appsv1.StatefulSet) {
	return func(s *appsv1.StatefulSet) {
		c := &s.Spec.Template.Spec.Containers[0]
		for _, claim := range claims {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: claim, MountPath: "/" + claim})
			s.Spec.Template.Spec.Volumes = append(s.Spec.Template.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
			}})
		}
	}
}

func recreates(d *appsv1.Deployment) { d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType }

func TestAVolumeMovesWithItsPodsAndLosesNothing(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, deploy := range map[string]func(*disks){
		"a Deployment that rolls":   func(d *disks) { d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data")) },
		"one that stops first":      func(d *disks) { d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), recreates) },
		"a StatefulSet":             func(d *disks) { d.PutStatefulSet("db", 1, "db:v1", setKeeps("data")) },
		"several Pods on one claim": func(d *disks) { d.Deploy("db", 3, "db:v1", leadertest.MountClaims("data")) },
		"a Pod that nobody owns": func(d *disks) {
			d.Put(&corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "bare"},
				Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "db:v1", VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}}}, Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
					PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
				}}}},
				Status: corev1.PodStatus{Phase: corev1.PodPending},
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
				d.PutClaim("data", corev1.ReadWriteOnce)
				deploy(d)
				time.Sleep(10 * time.Second)
				home, before := d.VolumeNode("data"), d.lines("data")
				if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), ""); err != nil {
					t.Fatal(err)
				}
				time.Sleep(15 * time.Second)
				d.moved("data", home, before)
				if asides := d.VolumeStateOf("data").Asides; len(asides) > 0 {
					t.Errorf("the old owner has set %v aside", asides)
				}
				time.Sleep(10 * time.Minute)
				if c := copiesOf(d.World, "data"); len(c) != 1 || time.Since(c[0].At) > 6*time.Minute {
					t.Errorf("later the copies are %+v", c)
				}
			})
		})
	}
}

// Both ways out of a node: a move, and the copies once it is lost.
// The owner of data says when all of it has been sent. If others could, the last changes would be lost.
func TestOnlyTheOwnerEndsAMove(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(time.Minute)
		home, v, before := d.VolumeNode("data"), d.VolumeOf("data"), d.lines("data")
		to, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), "")
		if err != nil {
			t.Fatal(err)
		}
		for d.VolumeNode("data") == home {
			var err error
			if move := d.VolumeStateOf("data").Move; move != nil {
				err = d.Leader().ReportVolumes(d.Ctx, to, []replica.Report{{
					Volume: v.Name, Generation: storage.VolumeGeneration(v), Node: to, At: time.Now(), Stopped: true, Move: move.Since,
				}})
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		d.moved("data", home, before)
		if asides := d.VolumeStateOf("data").Asides; len(asides) > 0 {
			t.Errorf("the old owner has data that was not sent: %v", asides)
		}
	})
}

func TestWhatAPodUsesTogetherStaysTogether(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(d *disks) {
		d.EditNode(d.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.PutClaim("wal", corev1.ReadWriteOnce)
		d.PutStatefulSet("db", 1, "db:v1", setKeeps("data", "wal"))
		time.Sleep(10 * time.Second)
		home, data, wal := d.VolumeNode("data"), d.lines("data"), d.lines("wal")
		if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("wal"), ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		d.moved("data", home, data)
		d.moved("wal", home, wal)
		time.Sleep(12 * time.Minute)
		home = d.VolumeNode("data")
		d.PowerOff(home)
		time.Sleep(time.Minute)
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		d.moved("data", home, data)
		d.moved("wal", home, wal)
	})
}

func TestADrainTakesVolumesAlongWhereAsked(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(10 * time.Second)
		home := d.VolumeNode("data")
		d.Drain(home, time.Minute, false)
		time.Sleep(30 * time.Second)
		if got := d.PodsByNode(); d.VolumeNode("data") != home || got[home] != 1 || got[""] != 0 {
			t.Fatalf("a drain without volumes leaves the data on %s, the Pods on %v", d.VolumeNode("data"), got)
		}
		before := d.lines("data")
		d.EditNode(home, func(n *corev1.Node) {
			if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonDrain, Until: time.Now().Add(time.Minute), Volumes: true}); err != nil {
				t.Fatal(err)
			}
		})
		time.Sleep(15 * time.Second)
		d.moved("data", home, before)
	})
}

func TestANodeThatIsLostWhileItIsDrainedBeginsNoMove(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		d.PowerOff(home)
		time.Sleep(time.Minute)
		d.EditNode(home, func(n *corev1.Node) {
			if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonDrain, Until: time.Now().Add(time.Hour), Volumes: true}); err != nil {
				t.Fatal(err)
			}
		})
		time.Sleep(time.Minute)
		if n := d.Events("data")["VolumeStays"]; n > 0 || d.VolumeNode("data") != home {
			t.Errorf("%d moves were given up, the data is on %s", n, d.VolumeNode("data"))
		}
	})
}

// Whoever fails at whatever step of a move, it ends, and nothing is lost.
func TestAMoveSurvivesFailuresAtEveryStep(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for _, who := range []string{"leader", "owner's agent", "target's agent", "target"} {
		for at := range 7 {
			t.Run(fmt.Sprintf("%s %d", who, at), func(t *testing.T) {
				withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
					d.EditNode(d.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
					d.PutClaim("data", corev1.ReadWriteOnce)
					d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
					time.Sleep(10 * time.Second)
					home, before := d.VolumeNode("data"), d.lines("data")
					now := make(chan struct{})
					steps := 0
					d.Watch(func(txn *logv1.Txn) {
						if !slices.ContainsFunc(txn.GetOps(), func(op *logv1.Op) bool { return op.GetKey().GetKind() == object.KindPersistentVolume }) {
							return
						}
						if steps++; steps == at+1 {
							close(now)
						}
					})
					to, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), "")
					if err != nil {
						t.Fatal(err)
					}
					select {
					case <-now:
					case <-time.After(20 * time.Second): // it took fewer steps
					}
					switch who {
					case "leader":
						d.StopLeader()
						d.StartLeader()
					case "owner's agent":
						d.CrashAgent(home)
						time.Sleep(5 * time.Second)
						d.Restore(home)
					case "target's agent":
						d.CrashAgent(to)
						time.Sleep(5 * time.Second)
						d.Restore(to)
					case "target":
						d.PowerOff(to)
					}
					time.Sleep(2 * time.Minute)
					d.Watch(nil)
					if who != "target" {
						d.moved("data", home, before)
						return
					}
					if d.VolumeNode("data") == to { // it had arrived: what the old owner has is a copy with everything
						if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff); err != nil {
							t.Fatal(err)
						}
						time.Sleep(15 * time.Second)
					}
					d.whole("data", before)
				})
			})
		}
	}
}

func TestAMoveWithoutRoomIsRefused(t *testing.T) {
	withDisks(t, []string{"n1", "n2"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(5 * time.Second)
		home := d.VolumeNode("data")
		for to, want := range map[string]string{home: "is on " + home + " already", "n7": "no node n7"} {
			if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), to); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("to %s: %v, want %q", to, err, want)
			}
		}
		if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("nothing"), ""); err == nil || !strings.Contains(err.Error(), "not found") {
			t.Errorf("a claim that is not there: %v", err)
		}
		other := "n1"
		if home == other {
			other = "n2"
		}
		d.EditNode(other, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		d.Settle()
		if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), ""); err == nil || !strings.Contains(err.Error(), "no other node") {
			t.Errorf("where no other node takes Pods: %v", err)
		}
	})
}

// Two databases of one StatefulSet are on one node only where no other takes them.
func TestADrainBringsNoPodOfAStatefulSetToAnother(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutStatefulSet("db", 2, "db:v1", leadertest.ClaimTemplate("1Gi"))
		time.Sleep(10 * time.Second)
		for range 3 {
			v := d.VolumeOf("data-db-0") // its copy is where the other Pod runs
			if err := objecttest.SetVolumeCopies(v, []storage.VolumeCopy{{Node: d.VolumeNode("data-db-1")}}); err != nil {
				t.Fatal(err)
			}
			op, err := object.Put(v, leadertest.Found(d.Store.Get(object.KeyOf(v))).Version)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := d.Commit(d.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Minute)
			from := d.VolumeNode("data-db-0")
			d.EditNode(from, func(n *corev1.Node) {
				n.Spec.Unschedulable = true
				if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonDrain, Until: time.Now().Add(time.Minute), Volumes: true}); err != nil {
					t.Fatal(err)
				}
			})
			time.Sleep(30 * time.Second)
			if first, second := d.VolumeNode("data-db-0"), d.VolumeNode("data-db-1"); first == from || first == second {
				t.Fatalf("db-0 went from %s to %s, and db-1 is on %s", from, first, second)
			}
			d.Uncordon(from)
			time.Sleep(10 * time.Second)
		}
	})
}
