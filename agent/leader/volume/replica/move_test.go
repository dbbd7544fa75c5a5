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
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// wantMoved checks that a claim's data has left a node intact and is being written again.
func (d *disks) wantMoved(claim, from string, before []int) {
	d.T.Helper()
	if current := d.VolumeNode(claim); current == from {
		d.T.Fatalf("data is still on %s; annotations %v, events %v", from, d.VolumeOf(claim).Annotations, d.Events(claim))
	}
	d.wantIntact(claim, before)
}

// wantIntact checks that a claim's volume has all lines of before and is being written.
func (d *disks) wantIntact(claim string, before []int) {
	d.T.Helper()
	current := d.lines(claim)
	for _, n := range before {
		if !slices.Contains(current, n) {
			d.T.Fatalf("line %d of %d is lost", n, len(before))
		}
	}
	time.Sleep(time.Second)
	if later := d.lines(claim); len(later) <= len(current) {
		d.T.Errorf("no writes to %s on %s: Pods are on %v with message %q", claim, d.VolumeNode(claim), d.PodsByNode(), d.UnschedulableMessage())
	}
}

// mountInSet mounts claims in the Pods of a StatefulSet.
func mountInSet(claims ...string) func(*appsv1.StatefulSet) {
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

func useRecreate(d *appsv1.Deployment) { d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType }

func TestMoveLosesNoData(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, deploy := range map[string]func(*disks){
		"rolling Deployment":        func(d *disks) { d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data")) },
		"Recreate Deployment":       func(d *disks) { d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), useRecreate) },
		"StatefulSet":               func(d *disks) { d.PutStatefulSet("db", 1, "db:v1", mountInSet("data")) },
		"several Pods on one claim": func(d *disks) { d.Deploy("db", 3, "db:v1", leadertest.MountClaims("data")) },
		"bare Pod": func(d *disks) {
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
				owner := d.VolumeNode("data")
				before := d.lines("data")
				if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), ""); err != nil {
					t.Fatal(err)
				}
				time.Sleep(15 * time.Second)
				d.wantMoved("data", owner, before)
				if quarantined := d.VolumeStateOf("data").Quarantined; len(quarantined) > 0 {
					t.Errorf("old owner has quarantined data %v, want none", quarantined)
				}
				time.Sleep(10 * time.Minute)
				if c := replicasOf(d.World, "data"); len(c) != 1 || time.Since(c[0].At) > 6*time.Minute {
					t.Errorf("got replicas %+v, want one recent replica", c)
				}
			})
		})
	}
}

// Only the owner can report that all data has been sent. If other nodes could, the last writes
// would be lost.
func TestOnlyOwnerCompletesMove(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(time.Minute)
		owner := d.VolumeNode("data")
		v := d.VolumeOf("data")
		before := d.lines("data")
		to, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), "")
		if err != nil {
			t.Fatal(err)
		}
		for d.VolumeNode("data") == owner {
			var err error
			if move := d.VolumeStateOf("data").Move; move != nil {
				err = d.Leader().ReportVolumes(d.Ctx, to, []reports.Report{{
					Volume: v.Name, Generation: storage.OwnershipOf(v).Generation, Node: to, At: time.Now(), Stopped: true, Move: move.Since,
				}})
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		d.wantMoved("data", owner, before)
		if quarantined := d.VolumeStateOf("data").Quarantined; len(quarantined) > 0 {
			t.Errorf("the old owner has data that was not sent: %v", quarantined)
		}
	})
}

func TestGroupMovesTogether(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(d *disks) {
		d.EditNode(d.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.PutClaim("wal", corev1.ReadWriteOnce)
		d.PutStatefulSet("db", 1, "db:v1", mountInSet("data", "wal"))
		time.Sleep(10 * time.Second)
		owner := d.VolumeNode("data")
		data := d.lines("data")
		wal := d.lines("wal")
		if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("wal"), ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		d.wantMoved("data", owner, data)
		d.wantMoved("wal", owner, wal)
		time.Sleep(12 * time.Minute)
		owner = d.VolumeNode("data")
		d.PowerOff(owner)
		time.Sleep(time.Minute)
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		d.wantMoved("data", owner, data)
		d.wantMoved("wal", owner, wal)
	})
}

func TestDrainMovesVolumesOnRequest(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(10 * time.Second)
		owner := d.VolumeNode("data")
		d.Drain(owner, time.Minute, false)
		time.Sleep(30 * time.Second)
		if got := d.PodsByNode(); d.VolumeNode("data") != owner || got[owner] != 1 || got[""] != 0 {
			t.Fatalf("after a drain without volumes: data is on %s, Pods are on %v", d.VolumeNode("data"), got)
		}
		before := d.lines("data")
		d.EditNode(owner, func(n *corev1.Node) {
			if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonDrain, Until: time.Now().Add(time.Minute), Volumes: true}); err != nil {
				t.Fatal(err)
			}
		})
		time.Sleep(15 * time.Second)
		d.wantMoved("data", owner, before)
	})
}

func TestDrainOfLostNodeStartsNoMove(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		owner := d.deployDatabase("")
		d.PowerOff(owner)
		time.Sleep(time.Minute)
		d.EditNode(owner, func(n *corev1.Node) {
			if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonDrain, Until: time.Now().Add(time.Hour), Volumes: true}); err != nil {
				t.Fatal(err)
			}
		})
		time.Sleep(time.Minute)
		if n := d.Events("data")["VolumeStays"]; n > 0 || d.VolumeNode("data") != owner {
			t.Errorf("%d moves were canceled and the data is on %s, want no move", n, d.VolumeNode("data"))
		}
	})
}

// A move finishes without data loss, no matter which component fails at which step.
func TestMoveSurvivesFailures(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for _, victim := range []string{"leader", "owner's agent", "target's agent", "target"} {
		for at := range 7 {
			t.Run(fmt.Sprintf("%s %d", victim, at), func(t *testing.T) {
				withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
					d.EditNode(d.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
					d.PutClaim("data", corev1.ReadWriteOnce)
					d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
					time.Sleep(10 * time.Second)
					owner := d.VolumeNode("data")
					before := d.lines("data")
					reached := make(chan struct{})
					steps := 0
					d.Watch(func(txn *logv1.Txn) {
						if !slices.ContainsFunc(txn.GetOps(), func(op *logv1.Op) bool { return op.GetKey().GetKind() == object.KindPersistentVolume }) {
							return
						}

						steps++
						if steps == at+1 {
							close(reached)
						}
					})
					to, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), "")
					if err != nil {
						t.Fatal(err)
					}
					select {
					case <-reached:
					case <-time.After(20 * time.Second): // the move took fewer steps
					}
					switch victim {
					case "leader":
						d.StopLeader()
						d.StartLeader()
					case "owner's agent":
						d.CrashAgent(owner)
						time.Sleep(5 * time.Second)
						d.Restore(owner)
					case "target's agent":
						d.CrashAgent(to)
						time.Sleep(5 * time.Second)
						d.Restore(to)
					case "target":
						d.PowerOff(to)
					}
					time.Sleep(2 * time.Minute)
					d.Watch(nil)
					if victim != "target" {
						d.wantMoved("data", owner, before)
						return
					}
					if d.VolumeNode("data") == to { // the move completed, so the old owner has a full replica
						if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err != nil {
							t.Fatal(err)
						}
						time.Sleep(15 * time.Second)
					}
					d.wantIntact("data", before)
				})
			})
		}
	}
}

func TestMoveRefusals(t *testing.T) {
	withDisks(t, []string{"n1", "n2"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(5 * time.Second)
		owner := d.VolumeNode("data")
		for to, want := range map[string]string{owner: "is already on " + owner, "n7": "node n7 not found"} {
			if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), to); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("MoveVolume to %s: got %v, want %q", to, err, want)
			}
		}
		if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("nothing"), ""); err == nil || !strings.Contains(err.Error(), "not found") {
			t.Errorf("missing claim: got %v, want not found", err)
		}
		other := "n1"
		if owner == other {
			other = "n2"
		}
		d.EditNode(other, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		d.Settle()
		if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), ""); err == nil || !strings.Contains(err.Error(), "no other node") {
			t.Errorf("no schedulable node: got %v, want a refusal", err)
		}
	})
}

// Two Pods of a StatefulSet share a node only if no other node is available.
func TestDrainKeepsStatefulSetPodsApart(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutStatefulSet("db", 2, "db:v1", leadertest.ClaimTemplate("1Gi"))
		time.Sleep(10 * time.Second)
		for range 3 {
			s, err := object.VolumeStateOf(d.Store, d.VolumeOf("data-db-0"))
			if err != nil {
				t.Fatal(err)
			}
			s.Replicas = []storage.VolumeReplica{{Node: d.VolumeNode("data-db-1")}} // on the other Pod's node
			d.Put(s)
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
				t.Fatalf("db-0 moved from %s to %s and db-1 is on %s, want db-0 on the third node", from, first, second)
			}
			d.Uncordon(from)
			time.Sleep(10 * time.Second)
		}
	})
}
