package replica_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// deployDatabase creates a claim with a writer and returns the volume's node, which is not the
// leader.
func (d *disks) deployDatabase(onNodeLoss string) (primary string) {
	d.T.Helper()
	d.EditNode(d.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true }) // keep data off the leader
	d.PutClaim("data", corev1.ReadWriteOnce)
	if onNodeLoss != "" {
		c := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, leadertest.Found(d.Store.Get(leadertest.ClaimKey("data"))))
		c.Annotations = map[string]string{storage.AnnotationOnNodeLoss: onNodeLoss}
		d.Put(c)
	}
	d.Settle()
	d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
	time.Sleep(12 * time.Minute) // replication runs every five minutes
	return d.VolumeNode("data")
}

// lostLines counts the lines of before that are missing from the volume. It fails the test unless
// the missing lines are the latest ones and span at most maxAge.
func (d *disks) lostLines(before []int, maxAge time.Duration) int {
	d.T.Helper()
	current := d.lines("data")
	lost := slices.DeleteFunc(slices.Clone(before), func(n int) bool { return slices.Contains(current, n) })
	if len(lost) > 0 && (lost[0] <= before[len(before)-1]-len(lost) || len(lost) > int(maxAge/(100*time.Millisecond))+10) {
		d.T.Errorf("lost %d lines starting at %d, and the last line written was %d; want only the most recent lines lost", len(lost), lost[0], before[len(before)-1])
	}
	return len(lost)
}

func TestManualFailover(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err == nil || !strings.Contains(err.Error(), "is still running") {
			t.Errorf("FailoverVolume with the node up: got %v, want a refusal", err)
		}
		before := d.lines("data")
		d.PowerOff(primary)
		time.Sleep(time.Hour)
		if current := d.VolumeNode("data"); current != primary || d.PodsByNode()[""] != 1 {
			t.Fatalf("without confirmation, the data moved from %s to %s; Pods are on %v", primary, current, d.PodsByNode())
		}
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.Preview); err == nil || !strings.Contains(err.Error(), "before the node was lost") {
			t.Errorf("preview: got %v, want an error that describes the data loss", err)
		}
		summary, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		if err != nil || !strings.Contains(summary, "before the node was lost") {
			t.Fatalf("FailoverVolume() = %q, %v; want a summary that describes the replica correctly", summary, err)
		}
		time.Sleep(15 * time.Second)
		if d.lostLines(before, 5*time.Minute) == 0 {
			t.Error("bad test setup: no lines were lost")
		}
		d.wantIntact("data", nil)
		d.reconnect(primary)
		time.Sleep(time.Minute)
		quarantined := d.VolumeStateOf("data").Quarantined
		if len(quarantined) != 1 || quarantined[0].Node != primary || quarantined[0].Generation != 1 {
			t.Errorf("got quarantined data %+v, want one entry on the old owner", quarantined)
		}
		if f := d.byNode[primary].quarantinedDirs[d.VolumeOf("data").Name]; f == nil || len(f.lines) < len(before) {
			t.Errorf("the old owner's data is gone")
		}
		d.wantIntact("data", nil)
	})
}

func TestAutomaticFailover(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*disks, string){"power loss": (*disks).losePower, "partition": (*disks).isolate} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
				primary := d.deployDatabase("copy-after=2m")
				before := d.lines("data")
				lose(d, primary)
				time.Sleep(110 * time.Second)
				if current := d.VolumeNode("data"); current != primary {
					t.Errorf("failed over too early")
				}
				time.Sleep(15 * time.Second) // the Pod's lease has expired by now
				if current := d.VolumeNode("data"); current == primary {
					t.Fatalf("did not fail over: events %v, annotations %v", d.Events("data"), d.VolumeOf("data").Annotations)
				}
				d.lostLines(before, 5*time.Minute)
				d.wantIntact("data", nil)
				d.reconnect(primary)
				time.Sleep(time.Minute)
				d.wantIntact("data", nil)
			})
		})
	}
}

func (d *disks) losePower(name string) { d.PowerOff(name) }

func TestAutomaticFailoverNeedsLeasedPods(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		c := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, leadertest.Found(d.Store.Get(leadertest.ClaimKey("data"))))
		c.Annotations = map[string]string{storage.AnnotationOnNodeLoss: "copy-after=1m"}
		d.Put(c)
		d.Settle()
		d.isolate(primary) // its node has not confirmed a lease
		time.Sleep(10 * time.Minute)
		if d.VolumeNode("data") != primary || d.Events("data")["FailoverImpossible"] == 0 {
			t.Errorf("the data is on %s with events %[3]v, want it still on %[2]s and a FailoverImpossible event", d.VolumeNode("data"), primary, d.Events("data"))
		}
	})
}

func TestRunningPodGetsLease(t *testing.T) {
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		pod := func() *corev1.Pod {
			return leadertest.Decode[corev1.Pod](d.World, d.Store.List(object.KindPod, "", object.NodeIndex(primary))[0])
		}
		uid := pod().UID
		c := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, leadertest.Found(d.Store.Get(leadertest.ClaimKey("data"))))
		c.Annotations = map[string]string{storage.AnnotationOnNodeLoss: "copy-after=1m"}
		d.Put(c)
		time.Sleep(5 * time.Second)
		confirmed := pod()
		if confirmed.UID != uid || !core.Leased(confirmed.Annotations) || storage.OwnershipOf(d.VolumeOf("data")).Leased {
			t.Fatalf("got Pod %+v and volume %v, want the same Pod with a lease that does not count yet", confirmed.ObjectMeta, d.VolumeOf("data").Annotations)
		}
		confirmed.Status.Conditions = append(confirmed.Status.Conditions, corev1.PodCondition{Type: core.PodLeased, Status: corev1.ConditionTrue})
		d.Put(confirmed)
		time.Sleep(5 * time.Second)
		replicated := replicasOf(d.World, "data")[0]
		d.isolate(primary)
		time.Sleep(2 * time.Minute)
		if f := d.VolumeStateOf("data").Failover; f == nil || f.From != primary || f.To != replicated.Node || !f.LostAfter.Equal(replicated.At) {
			t.Fatalf("got the failover %+v, want one from %s to the replica %+v", f, primary, replicated)
		}
		d.wantIntact("data", nil)
	})
}

func TestFailoverWhenReplicaReturns(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4", "n5", "n6"}, func(d *disks) {
		primary := d.deployDatabase("copy-after=1m")
		replicaNode := replicasOf(d.World, "data")[0].Node
		d.PowerOff(primary) // both die
		time.Sleep(30 * time.Second)
		d.PowerOff(replicaNode)
		time.Sleep(10 * time.Minute)
		if d.VolumeNode("data") != primary || d.Events("data")["FailoverImpossible"] == 0 {
			t.Errorf("without a replica: data is on %s with events %v, want no failover and a FailoverImpossible event", d.VolumeNode("data"), d.Events("data"))
		}
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err == nil || !strings.Contains(err.Error(), "is also down") {
			t.Errorf("got error %v, want it to say that the replica's node is also down", err)
		} else if refused := (*store.Error)(nil); !errors.As(err, &refused) || !strings.Contains(refused.Hint, "bring back node "+primary+" or "+replicaNode) || strings.Contains(refused.Hint, "together") {
			t.Errorf("got %+v, want a hint to bring back either node", err)
		}
		d.reconnect(replicaNode)
		time.Sleep(time.Minute)
		if current := d.VolumeNode("data"); current != replicaNode {
			t.Fatalf("the replica's node is back, but the data is on %s: %v", current, d.Events("data"))
		}
		d.wantIntact("data", nil)
		written := d.lines("data")
		d.PowerOff(replicaNode) // the old owner returns during the takeover
		d.reconnect(primary)
		time.Sleep(5 * time.Minute)
		if d.VolumeNode("data") == primary {
			t.Error("volume reverted to an earlier owner's data")
		}
		d.reconnect(replicaNode)
		time.Sleep(time.Minute)
		d.lostLines(written, 5*time.Minute) // it may fail over to a replica of the second owner
		d.wantIntact("data", nil)
	})
}

func TestStuckDiskHint(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		d.EditNode(primary, func(n *corev1.Node) {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: core.NodeDiskSlow, Status: corev1.ConditionTrue, Reason: core.ReasonDiskHangs})
		})
		_, moveErr := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), "")
		_, failoverErr := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		for command, err := range map[string]error{"move": moveErr, "failover": failoverErr} {
			var refused *store.Error
			if !errors.As(err, &refused) || !strings.Contains(refused.Message+refused.Hint, "the disk of node "+primary+" is hung") || !strings.Contains(refused.Hint, "power off node "+primary) {
				t.Errorf("%s: got %+v, want a refusal that mentions the hung disk and suggests powering off the node", command, err)
			}
		}
	})
}

// A claim that was just added has no replica yet.
func TestUnreplicatedClaimBlocksFailoverWhileUsed(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		d.PutClaim("added", corev1.ReadWriteOnce)
		d.Settle()
		d.Deploy("db", 1, "db:v2", leadertest.MountClaims("data", "added"))
		time.Sleep(20 * time.Second)
		if current := d.VolumeNode("added"); current != primary || len(d.lines("added")) == 0 || !replicasOf(d.World, "added")[0].At.IsZero() {
			t.Fatalf("bad test setup: the added claim is on %s with replicas %+v", current, replicasOf(d.World, "added"))
		}
		d.PowerOff(primary)
		time.Sleep(time.Minute)
		_, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		var refused *store.Error
		if !errors.As(err, &refused) || !strings.Contains(refused.Message, "there is no complete replica of default/added, a claim that the same Pods also use") ||
			!strings.Contains(refused.Hint, "start node "+primary+" again") || !strings.Contains(refused.Hint, "stop the Pods that use these claims together") {
			t.Fatalf("FailoverVolume: got %+v, want a refusal with the cause and the alternatives", err)
		}
		d.Deploy("db", 0, "db:v2", leadertest.MountClaims("data", "added"))
		time.Sleep(time.Minute)
		summary, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		if err != nil || !strings.Contains(summary, "default/added stays on "+primary) {
			t.Fatalf("without Pods: FailoverVolume() = %q, %v; want the unreplicated claim to stay", summary, err)
		}
		if data, added := d.VolumeNode("data"), d.VolumeNode("added"); data == primary || added != primary {
			t.Errorf("data is on %s and the unreplicated claim is on %s, want only data to fail over", data, added)
		}
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(time.Minute)
		d.wantIntact("data", nil)
	})
}

func TestUnusedManualClaimDoesNotBlockFailover(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("copy-after=2m")
		d.PutClaim("waits", corev1.ReadWriteOnce)
		d.Settle()
		d.Deploy("db", 1, "db:v2", leadertest.MountClaims("data", "waits"))
		time.Sleep(12 * time.Minute)
		d.Deploy("db", 0, "db:v2", leadertest.MountClaims("data", "waits"))
		time.Sleep(time.Minute)
		d.PowerOff(primary)
		time.Sleep(5 * time.Minute)
		if data, waits := d.VolumeNode("data"), d.VolumeNode("waits"); data == primary || waits != primary {
			t.Errorf("data is on %s and the manual-failover claim is on %s, want only data to fail over; events: %v", data, waits, d.Events("data"))
		}
	})
}

// longLostNode is how long an owner must be lost before quarantined data on other nodes is kept
// longer.
const longLostNode = 31 * time.Minute

// Two owners are lost in turn, the second before it has completed a replica.
func TestFailoverToRemains(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		first := d.deployDatabase("")
		before := d.lines("data")
		d.PowerOff(first)
		time.Sleep(time.Minute)
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		second := d.VolumeNode("data")
		d.reconnect(first)
		time.Sleep(20 * time.Second)
		if _, err := d.Leader().FailoverRemains(d.Ctx, leadertest.ClaimKey("data"), first, failover.NodeIsOff); err == nil || !strings.Contains(err.Error(), "is still running") {
			t.Errorf("FailoverRemains with the second owner up: got %v, want a refusal", err)
		}
		d.PowerOff(second)
		time.Sleep(time.Minute)
		_, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		var refused *store.Error
		if !errors.As(err, &refused) || !strings.Contains(refused.Message, "node "+first+" still has the data that it held when it was lost") ||
			!strings.Contains(refused.Hint, "--remains "+first+" --node-is-off") || !strings.Contains(refused.Hint, "volume backup data FILE") {
			t.Fatalf("FailoverVolume: got %+v, want a refusal with the cause and the alternatives", err)
		}
		if _, err := d.Leader().FailoverRemains(d.Ctx, leadertest.ClaimKey("data"), first, failover.Preview); err == nil || !strings.Contains(err.Error(), "later writes on "+second+" will be lost") {
			t.Errorf("preview: got %v, want an error that describes the data loss", err)
		}
		time.Sleep(longLostNode)
		assigned := d.AssignmentOf(first).Volumes
		if !assigned[d.VolumeOf("data").Name].KeepQuarantined {
			t.Errorf("node %s has assignment %+v, want KeepQuarantined", first, assigned)
		}
		if _, err := d.Leader().FailoverRemains(d.Ctx, leadertest.ClaimKey("data"), first, failover.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Second)
		if current := d.VolumeNode("data"); current != first {
			t.Fatalf("data is on %s, want %s", current, first)
		}
		d.wantIntact("data", before)
		d.reconnect(second)
		time.Sleep(15 * time.Minute)
		d.wantIntact("data", before)
		if quarantined := d.VolumeStateOf("data").Quarantined; len(quarantined) != 1 || quarantined[0].Node != second {
			t.Errorf("got quarantined data %+v, want one entry on the second owner", quarantined)
		}
	})
}

// After a failover, the Raft log is restored from an earlier snapshot, or no longer contains the
// volume.
func TestNewestDataWinsOverRestoredLog(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, restore := range map[string]func(*disks, *state.Row){
		"an older volume": func(d *disks, old *state.Row) { d.Put(leadertest.Decode[corev1.PersistentVolume](d.World, old)) },
		"no volume":       func(d *disks, old *state.Row) { d.Delete(old.Key) },
	} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
				primary := d.deployDatabase("")
				old := leadertest.Found(d.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: d.VolumeOf("data").Name}))
				d.PowerOff(primary)
				time.Sleep(time.Minute)
				if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				owner := d.VolumeNode("data")
				before := d.lines("data")
				d.StopLeader()
				d.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
				for _, row := range d.Store.List(object.KindPod, "", "") {
					d.Delete(row.Key)
				}
				restore(d, old)
				d.Configure(func(cfg *leader.Config) {
					cfg.Generation = func() uint64 { return 1 }
				})
				d.reconnect(primary)
				d.StartLeader()
				time.Sleep(2 * time.Minute)
				d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
				time.Sleep(time.Minute)
				if current := d.VolumeNode("data"); current != owner {
					t.Fatalf("the data is on %s, want it on the last owner, %s", current, owner)
				}
				d.wantIntact("data", before)
			})
		})
	}
}

// The leader must not believe a node that reports a generation that was never issued.
func TestNodeCannotClaimUnassignedVolume(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		v := d.VolumeOf("data")
		thief := slices.DeleteFunc([]string{"n1", "n2", "n3", "n4"}, func(n string) bool { return n == primary || n == d.Self || n == replicasOf(d.World, "data")[0].Node })[0]
		d.mu.Lock()
		d.byNode[thief].own[v.Name] = &volumeDir{generation: storage.OwnershipOf(v).Generation + 7}
		d.mu.Unlock()
		time.Sleep(time.Minute)
		if current := d.VolumeNode("data"); current != primary {
			t.Errorf("data moved from %s to %s although only that node's report said so", primary, current)
		}
		if _, ok := nodeVolume(d.World, thief, "data"); ok {
			t.Error("the volume was assigned to the lying node")
		}
		d.wantIntact("data", nil)
	})
}

// A host is reinstalled under another name but keeps its data disk.
func TestVolumeFoundOnRenamedNode(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		primary := d.deployDatabase("")
		before := d.lines("data")
		d.PowerOff(primary)
		time.Sleep(time.Minute)
		d.Delete(state.Key{Kind: object.KindNode, Name: primary})
		d.mu.Lock()
		d.byNode["new"] = &disk{own: d.byNode[primary].own, copies: map[string]*volumeDir{}, quarantinedDirs: map[string]*volumeDir{}}
		delete(d.byNode, primary)
		d.mu.Unlock()
		d.Join("new")
		time.Sleep(2 * time.Minute)
		d.wantMoved("data", primary, before)
	})
}
