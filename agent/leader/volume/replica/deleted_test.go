package replica_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// deleteData deletes a claim with the Deployment that uses it, and returns the name of its volume.
func (d *disks) deleteData(claim, deployment string) string {
	d.T.Helper()
	name := d.VolumeOf(claim).Name
	d.Delete(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: deployment})
	time.Sleep(10 * time.Second)
	d.Delete(leadertest.ClaimKey(claim))
	time.Sleep(5 * time.Second)
	return name
}

func (d *disks) volumeNamed(name string) *corev1.PersistentVolume {
	d.T.Helper()
	row, ok := d.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: name})
	if !ok {
		d.T.Fatalf("persistentvolume %s not found", name)
	}
	return leadertest.Decode[corev1.PersistentVolume](d.World, row)
}

// Retained data must survive the removal of a drained node.
func TestDrainMovesDeletedData(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		reason string
		moves  bool
	}{
		"drained by a user": {object.ReasonDrain, true},
		"host shuts down":   {object.ReasonShutdown, false},
	} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
				d.PutClaim("data", corev1.ReadWriteOnce)
				d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
				time.Sleep(time.Minute)
				owner := d.VolumeNode("data")
				before := d.lines("data")
				id := d.deleteData("data", "db")
				d.EditNode(owner, func(n *corev1.Node) {
					n.Spec.Unschedulable = true
					if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: tt.reason, Until: time.Now().Add(time.Hour), Volumes: true}); err != nil {
						t.Fatal(err)
					}
				})
				time.Sleep(time.Minute)
				v := d.volumeNamed(id)
				if current := storage.VolumeNode(v); (current != owner) != tt.moves {
					t.Fatalf("the data was on %s and is on %s, want it moved only for a user's drain; annotations: %v", owner, current, v.Annotations)
				}
				s, err := object.VolumeStateOf(d.Store, v)
				if _, released := storage.KeptUntil(v); !released || s.Move != nil || err != nil {
					t.Errorf("got annotations %v and the move %v (%v), want a released volume without a move", v.Annotations, s.Move, err)
				}
				if !tt.moves {
					return
				}
				d.mu.Lock()
				defer d.mu.Unlock()
				kept := d.byNode[storage.VolumeNode(v)].copies[id]
				if kept == nil || !slices.Equal(kept.lines[:len(before)], before) || !slices.Equal(kept.lines, d.byNode[owner].copies[id].lines) {
					t.Errorf("node %s has %+v, want the %d lines written earlier", storage.VolumeNode(v), kept, len(before))
				}
			})
		})
	}
}

func TestDeletedDataStaysReplicated(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(10 * time.Second)
		owner := d.VolumeNode("data")
		id := d.deleteData("data", "db")
		v := d.volumeNamed(id)
		planned, err := d.copiesOfVolume(v)
		if err != nil || len(planned) != 1 {
			t.Fatalf("got replicas %+v and error %v, want exactly one replica", planned, err)
		}
		pending, err := object.VolumeStateOf(d.Store, v)
		if err != nil {
			t.Fatal(err)
		}
		pending.Replicas = []storage.VolumeReplica{{Node: planned[0].Node}} // as if the first transfer were pending
		d.Put(pending)
		time.Sleep(10 * time.Minute)
		copies, err := d.copiesOfVolume(d.volumeNamed(id))
		if err != nil || len(copies) != 1 || copies[0].At.IsZero() {
			t.Fatalf("got replicas %+v and error %v, want exactly one replica", copies, err)
		}
		row, _ := d.Store.Get(state.Key{Kind: object.KindNode, Name: owner})
		assigned := d.AssignmentOf(row.Key.Name).Volumes
		if len(assigned[id].Replicas) > 0 {
			t.Errorf("%s still replicates deleted data: %+v", owner, assigned[id])
		}

		removed := copies[0].Node
		d.Freeze(removed)
		d.Delete(state.Key{Kind: object.KindNode, Name: removed})
		time.Sleep(10 * time.Minute)
		copies, err = d.copiesOfVolume(d.volumeNamed(id))
		if err != nil || len(copies) != 1 || copies[0].At.IsZero() || copies[0].Node == removed {
			t.Errorf("after removing node %s: got replicas %+v and error %v, want one complete replica on another node", removed, copies, err)
		}
	})
}

func TestDeletedDataGetsReplicaOnceNodeIsAvailable(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(10 * time.Second)
		owner := d.VolumeNode("data")
		id := d.deleteData("data", "db")
		replicas := func() []storage.VolumeReplica {
			list, err := d.copiesOfVolume(d.volumeNamed(id))
			if err != nil {
				t.Fatal(err)
			}
			return list
		}
		removed := replicas()[0].Node
		spare := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(node string) bool { return node == owner || node == removed })[0]

		d.EditNode(spare, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		d.Freeze(removed)
		d.Delete(state.Key{Kind: object.KindNode, Name: removed})
		time.Sleep(time.Minute)
		if got := replicas(); len(got) > 0 {
			t.Fatalf("got the replicas %+v while no node is available, want none", got)
		}

		d.EditNode(spare, func(n *corev1.Node) { n.Spec.Unschedulable = false })
		time.Sleep(2 * time.Minute)
		if got := replicas(); len(got) != 1 || got[0].Node != spare {
			t.Errorf("got the replicas %+v, want one on %s", got, spare)
		}
	})
}

func TestDeletionOfClaimCancelsMove(t *testing.T) {
	withDisks(t, []string{"n1", "n2"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(time.Minute)
		id := d.deleteData("data", "db")

		recorded, err := object.VolumeStateOf(d.Store, d.volumeNamed(id))
		if err != nil {
			t.Fatal(err)
		}
		recorded.Move = &storage.VolumeMove{To: recorded.Replicas[0].Node, Since: time.Now().UTC()} // as if requested before the deletion
		d.Put(recorded)
		time.Sleep(time.Minute)

		message := ""
		for _, row := range d.Store.List(object.KindEvent, "", "") {
			if event := leadertest.Decode[corev1.Event](d.World, row); event.Reason == "VolumeStays" {
				message = event.Message
			}
		}
		if !strings.HasSuffix(message, ": the claim was deleted") {
			t.Errorf("the Event about the move is %q, want the deletion as its cause", message)
		}
	})
}

func TestVolumeRecordsClaimSettings(t *testing.T) {
	withDisks(t, []string{"n1", "n2"}, func(d *disks) {
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(10 * time.Second)
		if text := d.VolumeOf("data").Annotations[storage.AnnotationVolumeClaim]; text != "" {
			t.Errorf("claim has no settings, but the volume records %s", text)
		}
		row, _ := d.Store.Get(leadertest.ClaimKey("data"))
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, row)
		claim.Annotations = map[string]string{storage.AnnotationCopies: "1", "example.com/other": "x"}
		d.Put(claim)
		time.Sleep(15 * time.Second)
		id := d.deleteData("data", "db")
		if text, want := d.volumeNamed(id).Annotations[storage.AnnotationVolumeClaim], `{"annotations":{"skein.dev/copies":"1"}}`; text != want {
			t.Errorf("after claim deletion: volume records %s, want %s", text, want)
		}
	})
}

func (d *disks) copiesOfVolume(v *corev1.PersistentVolume) ([]storage.VolumeReplica, error) {
	s, err := object.VolumeStateOf(d.Store, v)
	return s.Replicas, err
}
