package replica_test

import (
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
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// keepLeaderFree cordons the leader, so that a test can turn off any node with data.
func keepLeaderFree(w *leadertest.World) {
	w.EditNode(w.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
}

func deployWithClaims(w *leadertest.World, claims ...string) {
	for _, claim := range claims {
		w.PutClaim(claim, corev1.ReadWriteOnce)
	}
	w.Settle()
	w.Deploy("db", 1, "db:v1", leadertest.MountClaims(claims...), useRecreate)
	w.Settle()
}

func TestGroupOutlivesPod(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
		deployWithClaims(w, "data", "wal")
		want := []string{w.VolumeOf("data").Name, w.VolumeOf("wal").Name}
		check := func(when string) {
			t.Helper()
			data, wal := w.VolumeStateOf("data"), w.VolumeStateOf("wal")
			if !slices.Equal(data.Group, want) || !slices.Equal(wal.Group, want) || len(data.Replicas) != 1 || !slices.Equal(data.Replicas, wal.Replicas) {
				t.Errorf("%s: data has group %v and replicas %v, wal has %v and %v; want the same group and one shared replica node", when, data.Group, data.Replicas, wal.Group, wal.Replicas)
			}
			if v, _ := nodeVolume(w, w.VolumeNode("data"), "wal"); v.Group != want[0] {
				t.Errorf("%s: the owner's assignment has group %q, want %q", when, v.Group, want[0])
			}
		}
		check("with a Pod")
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data", "wal"), useRecreate)
		time.Sleep(2 * time.Minute)
		check("without a Pod")

		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), useRecreate)
		w.Deploy("other", 1, "db:v1", leadertest.MountClaims("wal"))
		time.Sleep(2 * time.Minute)
		if got := w.VolumeStateOf("data").Group; got != nil {
			t.Errorf("with separate Pods: got group %v, want none", got)
		}
	})
}

func TestFailoverFromDifferentTimesNeedsForce(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		keepLeaderFree(w)
		deployWithClaims(w, "data", "wal")
		to := replicasOf(w, "data")[0].Node
		reportReplica(w, "data", reports.Report{Node: to, At: time.Now()})
		reportReplica(w, "wal", reports.Report{Node: to, At: time.Now().Add(-time.Second)})
		w.Settle()
		if got := w.VolumeStateOf("wal").FailoverProblem; !strings.Contains(got, "different times") {
			t.Errorf("FailoverProblem is %q, want it to mention different times", got)
		}
		w.PowerOff(w.VolumeNode("data"))
		time.Sleep(time.Minute)
		if _, err := w.Leader().FailoverVolume(w.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err == nil || !strings.Contains(err.Error(), "different times") {
			t.Fatalf("without force: got %v, want a refusal that mentions different times", err)
		}
		summary, err := w.Leader().FailoverVolume(w.Ctx, leadertest.ClaimKey("data"), failover.Force)
		if err != nil || !strings.Contains(summary, "warning") || w.VolumeNode("data") != to || w.VolumeNode("wal") != to {
			t.Errorf("with force: got %q, %v; want both volumes failed over, with a warning", summary, err)
		}
	})
}

// The replicas of claims may be on different nodes when a Pod starts to use the claims together.
func TestReplicasOfGroupAreAligned(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		deployWithClaims(w, "data", "wal")
		owner := w.VolumeNode("data")
		first := replicasOf(w, "data")[0].Node
		reportReplica(w, "data", reports.Report{Node: first, At: time.Now(), Bytes: 1000})

		w.StopLeader()
		second := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(n string) bool { return n == owner || n == first })[0]
		wal := w.VolumeStateOf("wal")
		wal.Replicas = []storage.VolumeReplica{{Node: second, At: time.Now(), Bytes: 10}}
		w.Put(wal)
		w.StartLeader()
		w.Settle()

		if got := replicasOf(w, "wal"); len(got) != 2 || w.VolumeStateOf("wal").FailoverProblem == "" {
			t.Errorf("before the new replica is complete: wal has replicas %v, want two and a FailoverProblem", got)
		}
		reportReplica(w, "wal", reports.Report{Node: first, At: replicasOf(w, "data")[0].At})
		w.Settle()
		if s := w.VolumeStateOf("wal"); len(s.Replicas) != 1 || s.Replicas[0].Node != first || s.FailoverProblem != "" {
			t.Errorf("after the new replica is complete: wal has replicas %v and problem %q, want one next to "+
				"that of data and no problem", s.Replicas, s.FailoverProblem)
		}
	})
}

func onSSD(d *appsv1.Deployment) {
	d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "ssd"}
}

func label(w *leadertest.World, nodes ...string) {
	for _, name := range nodes {
		w.EditNode(name, func(n *corev1.Node) { metav1.SetMetaDataLabel(&n.ObjectMeta, "disk", "ssd") })
	}
}

func others(w *leadertest.World, all []string, except ...string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(n string) bool { return n == w.Self || slices.Contains(except, n) })
}

func TestReplicaFollowsNodeSelector(t *testing.T) {
	nodes := []string{"n1", "n2", "n3", "n4"}
	leadertest.Run(t, nodes, func(w *leadertest.World) {
		keepLeaderFree(w)
		owner := others(w, nodes)[0]
		label(w, owner)
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), onSSD)
		w.Settle()
		first := replicasOf(w, "data")[0].Node
		reportReplica(w, "data", reports.Report{Node: first, At: time.Now()})
		w.Settle()
		if got := w.VolumeStateOf("data").FailoverProblem; !strings.Contains(got, "node selector") {
			t.Errorf("with no other matching node: FailoverProblem is %q, want it to mention the node selector", got)
		}
		second := others(w, nodes, owner, first)[0]
		label(w, second)
		w.Settle()
		reportReplica(w, "data", reports.Report{Node: second, At: time.Now()})
		w.Settle()
		if s := w.VolumeStateOf("data"); len(s.Replicas) != 1 || s.Replicas[0].Node != second || s.FailoverProblem != "" {
			t.Errorf("with a matching node %s: got replicas %v and problem %q, want one replica there and no problem", second, s.Replicas, s.FailoverProblem)
		}
	})
}

// reinstall gives a node an empty disk.
func (d *disks) reinstall(name string) {
	d.PowerOff(name)
	time.Sleep(time.Minute)
	d.mu.Lock()
	d.byNode[name] = &disk{own: map[string]*volumeDir{}, copies: map[string]*volumeDir{}, quarantinedDirs: map[string]*volumeDir{}, refusesToStart: true}
	d.mu.Unlock()
	d.Restore(name)
}

// The Pod can run only on the reinstalled node, so the data also has to move back.
func TestReinstalledOwnerDoesNotBlockFailover(t *testing.T) {
	leadertest.SkipIfShort(t)
	nodes := []string{"n1", "n2", "n3"}
	withDisks(t, nodes, func(d *disks) {
		keepLeaderFree(d.World)
		owner := others(d.World, nodes)[0]
		label(d.World, owner)
		d.PutClaim("data", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), onSSD)
		time.Sleep(6 * time.Minute)
		before := d.lines("data")
		d.reinstall(owner)
		time.Sleep(30 * time.Second)
		if !d.VolumeStateOf("data").Missing() {
			t.Fatal("the leader has not noticed that the data is missing")
		}
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if got := d.VolumeNode("data"); got != owner || d.PodsByNode()[owner] != 1 || d.VolumeStateOf("data").Missing() {
			t.Errorf("the data is on %s and the Pods on %v, want both on %s", got, d.PodsByNode(), owner)
		}
		d.lostLines(before, 5*time.Minute)
	})
}

func TestReplicaOnReinstalledNodeNotCounted(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		owner := d.deployDatabase("")
		to := replicasOf(d.World, "data")[0].Node
		d.reinstall(to)
		time.Sleep(30 * time.Second)
		v, _ := nodeVolume(d.World, owner, "data")
		if c := replicasOf(d.World, "data")[0]; !c.At.IsZero() || c.Problem == "" || !slices.Equal(v.Lost, []string{to}) {
			t.Errorf("got replica %+v and owner assignment %+v, want the replica marked as lost in both", c, v)
		}
		time.Sleep(5 * time.Minute)
		if c := replicasOf(d.World, "data")[0]; c.At.IsZero() || c.Lost || c.Problem != "" {
			t.Errorf("after the next transfer the replica is %+v, want it complete", c)
		}
	})
}

func TestLostUnusedMemberDoesNotAffectPod(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		owner := d.deployDatabase("copy-after=2m")
		d.PutClaim("wal", corev1.ReadWriteOnce)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data", "wal"), useRecreate)
		time.Sleep(6 * time.Minute)
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), useRecreate)
		time.Sleep(time.Minute)
		pod := d.Store.List(object.KindPod, "", "")[0].UID
		d.mu.Lock()
		delete(d.byNode[owner].own, d.VolumeOf("wal").Name)
		d.mu.Unlock()
		time.Sleep(10 * time.Minute)
		if pods := d.Store.List(object.KindPod, "", ""); len(pods) != 1 || pods[0].UID != pod || d.VolumeNode("data") != owner {
			t.Errorf("the Pod was replaced, or its data moved off %s", owner)
		}
		if wal, data := d.VolumeStateOf("wal"), d.VolumeStateOf("data"); !wal.Missing() || data.Group != nil {
			t.Errorf("wal is missing: %t, data has the group %v; want true and no group", wal.Missing(), data.Group)
		}
	})
}

func TestIdleGroupFailsOverTogether(t *testing.T) {
	nodes := []string{"n1", "n2", "n3", "n4"}
	leadertest.Run(t, nodes, func(w *leadertest.World) {
		keepLeaderFree(w)
		owner := others(w, nodes)[0]
		label(w, owner)
		for _, claim := range []string{"data", "wal", "other"} {
			w.PutClaim(claim, corev1.ReadWriteOnce)
		}
		deploy := func(replicas int32) {
			w.Deploy("db", replicas, "db:v1", leadertest.MountClaims("data", "wal"), onSSD)
			w.Deploy("other", replicas, "db:v1", leadertest.MountClaims("other"), onSSD)
			time.Sleep(time.Minute)
		}
		deploy(1)
		to := replicasOf(w, "data")[0].Node
		at := time.Now()
		if elsewhere := replicasOf(w, "other")[0].Node; elsewhere == to {
			t.Fatalf("all replicas are on %s", to)
		}
		for _, claim := range []string{"data", "wal", "other"} {
			reportReplica(w, claim, reports.Report{Node: replicasOf(w, claim)[0].Node, At: at})
		}
		deploy(0)
		w.PowerOff(owner)
		time.Sleep(time.Minute)
		if _, err := w.Leader().FailoverVolume(w.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err != nil || w.VolumeNode("wal") != to {
			t.Errorf("wal is on %s, want %s (%v)", w.VolumeNode("wal"), to, err)
		}
	})
}

func TestAbandonedVolumeNotRecovered(t *testing.T) {
	nodes := []string{"n1", "n2", "n3"}
	leadertest.Run(t, nodes, func(w *leadertest.World) {
		keepLeaderFree(w)
		deployWithClaims(w, "data")
		owner := w.VolumeNode("data")
		volume := object.KeyOf(w.VolumeOf("data"))
		if _, err := w.Leader().PlaceVolumes(owner, reports.Places{Own: map[string]int64{volume.Name: 1}}); err != nil {
			t.Fatal(err)
		}
		w.PowerOff(owner)
		time.Sleep(2 * time.Minute)
		w.Delete(state.Key{Kind: object.KindNode, Name: owner})
		w.Delete(volume)
		time.Sleep(2 * time.Minute)
		if _, exists := w.Store.Get(volume); exists {
			t.Errorf("the volume exists again on %s, which was removed", w.VolumeNode("data"))
		}
	})
}

func TestGroupWithOneEmptyMemberIsNotReportedAsEmpty(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		keepLeaderFree(w)
		deployWithClaims(w, "data", "wal")
		to := replicasOf(w, "data")[0].Node
		at := time.Now()
		reportReplica(w, "data", reports.Report{Node: to, At: at, Files: 100})
		reportReplica(w, "wal", reports.Report{Node: to, At: at, Files: 1})
		w.PowerOff(w.VolumeNode("data"))
		time.Sleep(time.Minute)
		summary, err := w.Leader().FailoverVolume(w.Ctx, leadertest.ClaimKey("wal"), failover.NodeIsOff)
		if err != nil || strings.Contains(summary, "empty") {
			t.Errorf("FailoverVolume() = %q, %v; want a summary that describes the replica correctly", summary, err)
		}
	})
}
