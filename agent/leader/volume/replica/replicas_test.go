package replica_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// replicasOf returns the replicas of a claim's volume.
func replicasOf(w *leadertest.World, claim string) []storage.VolumeReplica {
	w.T.Helper()
	return w.VolumeStateOf(claim).Replicas
}

// nodeVolume returns a node's assignment for a claim's volume.
func nodeVolume(w *leadertest.World, node, claim string) (v storage.NodeVolume, ok bool) {
	w.T.Helper()
	v, ok = w.AssignmentOf(node).Volumes[w.VolumeOf(claim).Name]
	return v, ok
}

// reportReplica sends a report as the owner of a claim's volume.
func reportReplica(w *leadertest.World, claim string, r reports.Report) {
	w.T.Helper()
	v := w.VolumeOf(claim)
	r.Volume = v.Name
	r.Generation = storage.OwnershipOf(v).Generation
	if err := w.Leader().ReportVolumes(w.Ctx, storage.VolumeNode(v), []reports.Report{r}); err != nil {
		w.T.Fatal(err)
	}
}

func TestVolumeGetsReplica(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		owner := w.VolumeNode("data")
		copies := replicasOf(w, "data")
		if len(copies) != 1 || copies[0].Node == owner || !copies[0].At.IsZero() {
			t.Fatalf("data is on %s with replicas %+v, want one empty replica elsewhere", owner, copies)
		}
		replicaNode := copies[0].Node
		if v, _ := nodeVolume(w, owner, "data"); v.Claim != "default/data" || v.Owner != "" || strings.Join(v.Replicas, " ") != replicaNode || v.Generation != 1 {
			t.Errorf("got owner assignment %+v, want generation 1 of default/data with one replica", v)
		}
		if v, _ := nodeVolume(w, replicaNode, "data"); v.Owner != owner || v.Replicas != nil {
			t.Errorf("got replica assignment %+v, want it to name the owner and no replicas", v)
		}
		moment := time.Now()
		reportReplica(w, "data", reports.Report{Node: replicaNode, At: moment, Bytes: 7, Files: 2})
		reportReplica(w, "data", reports.Report{Node: replicaNode, Problem: "its disk is full"})
		w.Settle()
		if c := replicasOf(w, "data")[0]; !c.At.Equal(moment) || c.Bytes != 7 || c.Files != 2 || c.Problem != "its disk is full" || c.Since.IsZero() {
			t.Errorf("got replica %+v, want the reported time, size and problem", c)
		}
		if got := w.Events("data"); got["CopyMade"] != 1 || got["CopyFailed"] != 1 {
			t.Errorf("got events %v, want one CopyMade and one CopyFailed", got)
		}
	})
}

func TestIncompleteReplicaIsReportedOnce(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		for range 2 {
			reportReplica(w, "data", reports.Report{Node: replicasOf(w, "data")[0].Node, At: time.Now(), Warning: "an attribute is missing"})
			w.Settle()
		}
		if got, c := w.Events("data"), replicasOf(w, "data")[0]; got["ReplicaIncomplete"] != 1 || c.At.IsZero() || c.Problem != "" {
			t.Errorf("events %v and replica %+v, want one warning and a usable replica", got, c)
		}
	})
}

func TestReplicaReplacedAfterLongOutage(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
		leaderNode := leadertest.Decode[corev1.Node](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindNode, Name: w.Self})))
		leaderNode.Spec.Unschedulable = true // keep data off the leader
		w.Put(leaderNode)
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		first := replicasOf(w, "data")[0].Node
		reportReplica(w, "data", reports.Report{Node: first, At: time.Now()})
		w.PowerOff(first)
		time.Sleep(10 * time.Minute)
		if got := replicasOf(w, "data"); len(got) != 1 || got[0].Node != first {
			t.Fatalf("after ten minutes: got replicas %+v, want one on %s", got, first)
		}
		time.Sleep(25 * time.Minute)
		got := replicasOf(w, "data")
		if len(got) != 2 {
			t.Fatalf("after half an hour: got replicas %+v, want the old one and a new one", got)
		}
		reportReplica(w, "data", reports.Report{Node: got[1].Node, At: time.Now()})
		w.Settle()
		if current := replicasOf(w, "data"); len(current) != 1 || current[0].Node != got[1].Node {
			t.Errorf("after the new replica completed: got %+v, want only the new replica", current)
		}
		if v, ok := nodeVolume(w, first, "data"); ok {
			t.Errorf("lost node is still assigned %+v", v)
		}
	})
}

func TestReplicaLeavesFullDisk(t *testing.T) {
	for name, fill := range map[string]func(w *leadertest.World, node string){
		"disk pressure": func(w *leadertest.World, node string) {
			w.EditNode(node, func(n *corev1.Node) {
				n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue})
			})
		},
		"no room for the changes": func(w *leadertest.World, node string) {
			reportReplica(w, "data", reports.Report{Node: node, Problem: "no space", Full: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
				w.PutClaim("data", corev1.ReadWriteOnce)
				w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
				w.Settle()
				first := replicasOf(w, "data")[0].Node
				reportReplica(w, "data", reports.Report{Node: first, At: time.Now()})
				fill(w, first)
				time.Sleep(5 * time.Second)
				got := replicasOf(w, "data")
				if len(got) != 2 {
					t.Fatalf("got replicas %+v, want the old one and a new one", got)
				}
				reportReplica(w, "data", reports.Report{Node: got[1].Node, At: time.Now()})
				w.Settle()
				if current := replicasOf(w, "data"); len(current) != 1 || current[0].Node == first {
					t.Errorf("after the new replica completed: got %+v, want only the new replica", current)
				}
			})
		})
	}
}

func TestGroupHasShortestSyncInterval(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		claims := []string{"data", "wal"}
		for _, name := range claims {
			w.PutClaim(name, corev1.ReadWriteOnce)
		}
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims(claims...))
		w.Settle()
		for _, tt := range []struct {
			set  [2]string
			want time.Duration
		}{{[2]string{"30s", ""}, 30 * time.Second}, {[2]string{"1h", ""}, 0}, {[2]string{"2h", "1h"}, time.Hour}, {}} {
			for i, name := range claims {
				c := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey(name))))
				c.Annotations = map[string]string{storage.AnnotationSyncInterval: tt.set[i]}
				w.Put(c)
			}
			time.Sleep(5 * time.Second)
			for _, name := range claims {
				if v, _ := nodeVolume(w, w.VolumeNode(name), name); v.Interval != tt.want {
					t.Errorf("with the intervals %q, %s has %v, want %v", tt.set, name, v.Interval, tt.want)
				}
			}
		}
	})
}

func TestIdleClusterWritesNothing(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(5 * time.Minute)
		if got := replicasOf(w, "data"); len(got) != 1 {
			t.Errorf("got replicas %+v, want one", got)
		}

		w.Watch(func(txn *logv1.Txn) { t.Errorf("idle cluster wrote %v", txn) })
		time.Sleep(30 * time.Minute) // after a longer wait, the leader would delete expired Events
		w.Watch(nil)
	})
}
