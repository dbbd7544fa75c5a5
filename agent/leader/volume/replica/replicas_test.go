package replica_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// copiesOf are those of a claim's volume.
func copiesOf(w *leadertest.World, claim string) []storage.VolumeCopy {
	w.T.Helper()
	return w.VolumeStateOf(claim).Copies
}

// nodeVolume is what a node is told of the volume of a claim.
func nodeVolume(w *leadertest.World, node, claim string) (v storage.NodeVolume, is bool) {
	w.T.Helper()
	v, is = w.AssignmentOf(node).Volumes[w.VolumeOf(claim).Name]
	return v, is
}

// copied has the owner of a claim's volume report a copy.
func copied(w *leadertest.World, claim string, r replica.Report) {
	w.T.Helper()
	v := w.VolumeOf(claim)
	r.Volume, r.Generation = v.Name, storage.VolumeGeneration(v)
	if err := w.Leader().ReportVolumes(w.Ctx, storage.VolumeNode(v), []replica.Report{r}); err != nil {
		w.T.Fatal(err)
	}
}

func TestDataHasACopyOnAnotherNode(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		home, copies := w.VolumeNode("data"), copiesOf(w, "data")
		if len(copies) != 1 || copies[0].Node == home || !copies[0].At.IsZero() {
			t.Fatalf("the data is on %s, the copies are %+v, want one elsewhere without data yet", home, copies)
		}
		at := copies[0].Node
		if v, _ := nodeVolume(w, home, "data"); v.Claim != "default/data" || v.Owner != "" || strings.Join(v.Copies, " ") != at || v.Generation != 1 {
			t.Errorf("the owner is told %+v", v)
		}
		if v, _ := nodeVolume(w, at, "data"); v.Owner != home || v.Copies != nil {
			t.Errorf("the copy's node is told %+v", v)
		}
		moment := time.Now()
		copied(w, "data", replica.Report{Node: at, At: moment, Bytes: 7, Files: 2})
		copied(w, "data", replica.Report{Node: at, Problem: "its disk is full"})
		w.Settle()
		if c := copiesOf(w, "data")[0]; !c.At.Equal(moment) || c.Bytes != 7 || c.Files != 2 || c.Problem != "its disk is full" || c.Since.IsZero() {
			t.Errorf("the copy is %+v", c)
		}
		if got := w.Events("data"); got["CopyMade"] != 1 || got["CopyFailed"] != 1 {
			t.Errorf("events %v", got)
		}
	})
}

func TestIncompleteReplicaIsReportedOnce(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		for range 2 {
			copied(w, "data", replica.Report{Node: copiesOf(w, "data")[0].Node, At: time.Now(), Warning: "an attribute is missing"})
			w.Settle()
		}
		if got, c := w.Events("data"), copiesOf(w, "data")[0]; got["ReplicaIncomplete"] != 1 || c.At.IsZero() || c.Problem != "" {
			t.Errorf("events %v and replica %+v, want one warning and a usable replica", got, c)
		}
	})
}

func TestACopyIsReplacedWhenItsNodeStaysAway(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
		leads := leadertest.Decode[corev1.Node](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindNode, Name: w.Self})))
		leads.Spec.Unschedulable = true // it gets nothing that this test cuts off
		w.Put(leads)
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		first := copiesOf(w, "data")[0].Node
		copied(w, "data", replica.Report{Node: first, At: time.Now()})
		w.PowerOff(first)
		time.Sleep(10 * time.Minute)
		if got := copiesOf(w, "data"); len(got) != 1 || got[0].Node != first {
			t.Fatalf("after ten minutes the copies are %+v, want that on %s", got, first)
		}
		time.Sleep(25 * time.Minute)
		got := copiesOf(w, "data")
		if len(got) != 2 {
			t.Fatalf("after half an hour the copies are %+v, want the old one and a new one", got)
		}
		copied(w, "data", replica.Report{Node: got[1].Node, At: time.Now()})
		w.Settle()
		if now := copiesOf(w, "data"); len(now) != 1 || now[0].Node != got[1].Node {
			t.Errorf("with a whole new one the copies are %+v", now)
		}
		if v, is := nodeVolume(w, first, "data"); is {
			t.Errorf("the lost node is still told to keep %+v", v)
		}
	})
}

// A cluster at rest writes nothing, and neither does one whose builds know no copies.
func TestCopiesAreWrittenOnceAndInNoOlderFormat(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		format := uint32(storage.FormatVolumeCopies - 1)
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.Format = func() uint32 { return format }
		})
		w.StartLeader()
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(5 * time.Minute)
		if got := copiesOf(w, "data"); got != nil {
			t.Errorf("in an older format there are copies %+v", got)
		}
		w.StopLeader()
		format++
		w.StartLeader()
		w.Settle()
		if got := copiesOf(w, "data"); len(got) != 1 {
			t.Errorf("in the new format the copies are %+v, want one", got)
		}
		w.Watch(func(txn *logv1.Txn) { t.Errorf("a cluster at rest writes %v", txn) })
		time.Sleep(30 * time.Minute) // then Events expire
		w.Watch(nil)
	})
}
