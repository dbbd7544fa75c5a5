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
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// aDatabase makes a claim with a writer, and returns the node that has the data, which does not lead.
func (d *disks) aDatabase(onNodeLoss string) (home string) {
	d.T.Helper()
	d.EditNode(d.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true }) // nothing is there that is cut off
	d.PutClaim("data", corev1.ReadWriteOnce)
	if onNodeLoss != "" {
		c := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, leadertest.Found(d.Store.Get(leadertest.ClaimKey("data"))))
		c.Annotations = map[string]string{storage.AnnotationOnNodeLoss: onNodeLoss}
		d.Put(c)
	}
	d.Settle()
	d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
	time.Sleep(12 * time.Minute) // with copies every five
	return d.VolumeNode("data")
}

// lostSince counts the lines that are not there any more, and fails the test if others are lost
// than those after a moment.
func (d *disks) lost(before []int, most time.Duration) int {
	d.T.Helper()
	now := d.lines("data")
	lost := slices.DeleteFunc(slices.Clone(before), func(n int) bool { return slices.Contains(now, n) })
	if len(lost) > 0 && (lost[0] <= before[len(before)-1]-len(lost) || len(lost) > int(most/(100*time.Millisecond))+10) {
		d.T.Errorf("%d lines are lost, from %d on, of which the last was %d", len(lost), lost[0], before[len(before)-1])
	}
	return len(lost)
}

func TestADatabaseWaitsForItsNodeUntilAPersonSaysThatItIsOff(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff); err == nil || !strings.Contains(err.Error(), "is there") {
			t.Errorf("with its node alive: %v", err)
		}
		before := d.lines("data")
		d.PowerOff(home)
		time.Sleep(time.Hour)
		if now := d.VolumeNode("data"); now != home || d.PodsByNode()[""] != 1 {
			t.Fatalf("by itself the data went from %s to %s, the Pods are on %v", home, now, d.PodsByNode())
		}
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.Preview); err == nil || !strings.Contains(err.Error(), "before the node was lost") {
			t.Errorf("without a person's word: %v", err)
		}
		said, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff)
		if err != nil || !strings.Contains(said, "before the node was lost") {
			t.Fatalf("it answers %q, %v", said, err)
		}
		time.Sleep(15 * time.Second)
		if d.lost(before, 5*time.Minute) == 0 {
			t.Error("nothing is lost: the test is wrong")
		}
		d.whole("data", nil)
		d.reconnect(home)
		time.Sleep(time.Minute)
		asides := d.VolumeStateOf("data").Asides
		if len(asides) != 1 || asides[0].Node != home || asides[0].Generation != 1 {
			t.Errorf("of the old owner's data the cluster knows %+v", asides)
		}
		if f := d.of[home].left[d.VolumeOf("data").Name]; f == nil || len(f.lines) < len(before) {
			t.Errorf("the old owner's data is gone")
		}
		d.whole("data", nil)
	})
}

func TestADatabaseGoesOnFromItsCopyByItselfWithOneWriter(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*disks, string){"no power": (*disks).losePower, "cut off": (*disks).isolate} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
				home := d.aDatabase("copy-after=2m")
				before := d.lines("data")
				lose(d, home)
				time.Sleep(110 * time.Second)
				if now := d.VolumeNode("data"); now != home {
					t.Errorf("it went on elsewhere too early")
				}
				time.Sleep(15 * time.Second) // its leases have run out meanwhile
				if now := d.VolumeNode("data"); now == home {
					t.Fatalf("it does not go on: events %v, the volume %v", d.Events("data"), d.VolumeOf("data").Annotations)
				}
				d.lost(before, 5*time.Minute)
				d.whole("data", nil)
				d.reconnect(home)
				time.Sleep(time.Minute)
				d.whole("data", nil)
			})
		})
	}
}

func (d *disks) losePower(name string) { d.PowerOff(name) }

func TestAClaimThatChangedItsMindIsNotLeasedYet(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		c := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, leadertest.Found(d.Store.Get(leadertest.ClaimKey("data"))))
		c.Annotations = map[string]string{storage.AnnotationOnNodeLoss: "copy-after=1m"}
		d.Put(c)
		d.Settle()
		d.isolate(home) // its Pod has no lease, and writes on
		time.Sleep(10 * time.Minute)
		if d.VolumeNode("data") != home || d.Events("data")["FailoverImpossible"] == 0 {
			t.Errorf("the data is on %s, was on %s, events %v", d.VolumeNode("data"), home, d.Events("data"))
		}
	})
}

func TestItGoesOnOnceACopyIsThereAgain(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4", "n5", "n6"}, func(d *disks) {
		home := d.aDatabase("copy-after=1m")
		at := copiesOf(d.World, "data")[0].Node
		d.PowerOff(home) // both die
		time.Sleep(30 * time.Second)
		d.PowerOff(at)
		time.Sleep(10 * time.Minute)
		if d.VolumeNode("data") != home || d.Events("data")["FailoverImpossible"] == 0 {
			t.Errorf("without a copy the data is on %s, events %v", d.VolumeNode("data"), d.Events("data"))
		}
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff); err == nil || !strings.Contains(err.Error(), "not there either") {
			t.Errorf("a person is told %v", err)
		} else if refused := (*store.Error)(nil); !errors.As(err, &refused) || !strings.Contains(refused.Hint, "bring back node "+home+" or "+at) || strings.Contains(refused.Hint, "together") {
			t.Errorf("a person is advised %+v", err)
		}
		d.reconnect(at)
		time.Sleep(time.Minute)
		if now := d.VolumeNode("data"); now != at {
			t.Fatalf("the copy's node is back, and the data on %s: %v", now, d.Events("data"))
		}
		d.whole("data", nil)
		taken := d.lines("data")
		d.PowerOff(at) // during the takeover: the old owner comes back
		d.reconnect(home)
		time.Sleep(5 * time.Minute)
		if d.VolumeNode("data") == home {
			t.Error("the data of an earlier owner is used")
		}
		d.reconnect(at)
		time.Sleep(time.Minute)
		d.lost(taken, 5*time.Minute) // a copy of the second owner may be what it goes on from
		d.whole("data", nil)
	})
}

func TestNobodyIsSentFromOneStuckDiskToTheNextWait(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		d.EditNode(home, func(n *corev1.Node) {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: core.NodeDiskSlow, Status: corev1.ConditionTrue, Reason: core.ReasonDiskHangs})
		})
		_, moved := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey("data"), "")
		_, gone := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff)
		for verb, err := range map[string]error{"move": moved, "failover": gone} {
			var refused *store.Error
			if !errors.As(err, &refused) || !strings.Contains(refused.Message+refused.Hint, "the disk of node "+home+" hangs") || !strings.Contains(refused.Hint, "cut the power of node "+home) {
				t.Errorf("%s is answered with %+v", verb, err)
			}
		}
	})
}

// A claim that was added a moment ago has no copy yet.
func TestOneClaimWithoutACopyHoldsOthersBackOnlyWhilePodsUseItWithThem(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		d.PutClaim("added", corev1.ReadWriteOnce)
		d.Settle()
		d.Deploy("db", 1, "db:v2", leadertest.MountClaims("data", "added"))
		time.Sleep(20 * time.Second)
		if now := d.VolumeNode("added"); now != home || len(d.lines("added")) == 0 || !copiesOf(d.World, "added")[0].At.IsZero() {
			t.Fatalf("the test is wrong: the other claim is on %s, with copies %+v", now, copiesOf(d.World, "added"))
		}
		d.PowerOff(home)
		time.Sleep(time.Minute)
		_, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff)
		var refused *store.Error
		if !errors.As(err, &refused) || !strings.Contains(refused.Message, "there is no whole copy of default/added, which its Pods use, too") ||
			!strings.Contains(refused.Hint, "start node "+home+" again") || !strings.Contains(refused.Hint, "stop the Pods that use them together") {
			t.Fatalf("a person is told %+v", err)
		}
		d.Deploy("db", 0, "db:v2", leadertest.MountClaims("data", "added"))
		time.Sleep(time.Minute)
		said, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff)
		if err != nil || !strings.Contains(said, "default/added stays on "+home) {
			t.Fatalf("once no Pod uses them it answers %q, %v", said, err)
		}
		if data, added := d.VolumeNode("data"), d.VolumeNode("added"); data == home || added != home {
			t.Errorf("the data is on %s, and what has no copy on %s", data, added)
		}
		d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		time.Sleep(time.Minute)
		d.whole("data", nil)
	})
}

func TestAClaimThatWaitsKeepsNoOtherFromGoingOnByItself(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("copy-after=2m")
		d.PutClaim("waits", corev1.ReadWriteOnce)
		d.Settle()
		d.Deploy("db", 1, "db:v2", leadertest.MountClaims("data", "waits"))
		time.Sleep(12 * time.Minute)
		d.Deploy("db", 0, "db:v2", leadertest.MountClaims("data", "waits"))
		time.Sleep(time.Minute)
		d.PowerOff(home)
		time.Sleep(5 * time.Minute)
		if data, waits := d.VolumeNode("data"), d.VolumeNode("waits"); data == home || waits != home {
			t.Errorf("the data is on %s, and that which waits for its node on %s; events %v", data, waits, d.Events("data"))
		}
	})
}

// longLostNode is how long a node is lost until what others have set aside is kept for longer.
const longLostNode = 31 * time.Minute

// Two nodes are lost, one after the other, and the second before it has made a copy.
func TestWhatTheFirstOwnerLeftIsOfferedOnceTheSecondIsLost(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
		first := d.aDatabase("")
		before := d.lines("data")
		d.PowerOff(first)
		time.Sleep(time.Minute)
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		second := d.VolumeNode("data")
		d.reconnect(first)
		time.Sleep(20 * time.Second)
		if _, err := d.Leader().FailoverRemains(d.Ctx, leadertest.ClaimKey("data"), first, replica.NodeIsOff); err == nil || !strings.Contains(err.Error(), "is there") {
			t.Errorf("while the second owner is there: %v", err)
		}
		d.PowerOff(second)
		time.Sleep(time.Minute)
		_, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff)
		var refused *store.Error
		if !errors.As(err, &refused) || !strings.Contains(refused.Message, "node "+first+" has what it held when it was lost") ||
			!strings.Contains(refused.Hint, "--remains "+first+" --node-is-off") || !strings.Contains(refused.Hint, "volume backup data FILE") {
			t.Fatalf("a person is told %+v", err)
		}
		if _, err := d.Leader().FailoverRemains(d.Ctx, leadertest.ClaimKey("data"), first, replica.Preview); err == nil || !strings.Contains(err.Error(), "what was written on "+second+" since is lost") {
			t.Errorf("without a person's word: %v", err)
		}
		time.Sleep(longLostNode)
		told := d.AssignmentOf(first).Volumes
		if !told[d.VolumeOf("data").Name].KeepAside {
			t.Errorf("node %s is told %+v, and removes what may be all that there is", first, told)
		}
		if _, err := d.Leader().FailoverRemains(d.Ctx, leadertest.ClaimKey("data"), first, replica.NodeIsOff); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Second)
		if now := d.VolumeNode("data"); now != first {
			t.Fatalf("the data is on %s, not on %s", now, first)
		}
		d.whole("data", before)
		d.reconnect(second)
		time.Sleep(15 * time.Minute)
		d.whole("data", before)
		if asides := d.VolumeStateOf("data").Asides; len(asides) != 1 || asides[0].Node != second {
			t.Errorf("of the second owner's data the cluster knows %+v", asides)
		}
	})
}

// After a failover the log is taken back to a snapshot of the time before, or has lost the volume.
func TestTheNewestDataWinsOverARestoredLog(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, restore := range map[string]func(*disks, *state.Row){
		"an older volume": func(d *disks, old *state.Row) { d.Put(leadertest.Decode[corev1.PersistentVolume](d.World, old)) },
		"no volume":       func(d *disks, old *state.Row) { d.Delete(old.Key) },
	} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
				home := d.aDatabase("")
				old := leadertest.Found(d.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: d.VolumeOf("data").Name}))
				d.PowerOff(home)
				time.Sleep(time.Minute)
				if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey("data"), replica.NodeIsOff); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				owner, before := d.VolumeNode("data"), d.lines("data")
				d.StopLeader()
				d.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
				for _, row := range d.Store.List(object.KindPod, "", "") {
					d.Delete(row.Key)
				}
				restore(d, old)
				d.Configure(func(cfg *leader.Config) {
					cfg.Recovered = func() bool { return true }
				})
				d.reconnect(home)
				d.StartLeader()
				time.Sleep(2 * time.Minute)
				d.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
				time.Sleep(time.Minute)
				if now := d.VolumeNode("data"); now != owner {
					t.Fatalf("the data is on %s, the last owner was %s", now, owner)
				}
				d.whole("data", before)
			})
		})
	}
}

// A node without a vote may be anybody's.
func TestANodeTakesNoVolumeThatItWasNotGiven(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		v := d.VolumeOf("data")
		thief := slices.DeleteFunc([]string{"n1", "n2", "n3", "n4"}, func(n string) bool { return n == home || n == d.Self || n == copiesOf(d.World, "data")[0].Node })[0]
		d.mu.Lock()
		d.of[thief].own[v.Name] = &folder{generation: storage.VolumeGeneration(v) + 7}
		d.mu.Unlock()
		time.Sleep(time.Minute)
		if now := d.VolumeNode("data"); now != home {
			t.Errorf("the data went from %s to %s, which says that it has it", home, now)
		}
		if _, is := nodeVolume(d.World, thief, "data"); is {
			t.Error("the thief is told of the volume")
		}
		d.whole("data", nil)
	})
}

// A machine is installed anew under another name; its data disk is the old one.
func TestAVolumeIsFoundOnARenamedNode(t *testing.T) {
	leadertest.SkipIfShort(t)
	withDisks(t, []string{"n1", "n2", "n3", "n4"}, func(d *disks) {
		home := d.aDatabase("")
		before := d.lines("data")
		d.PowerOff(home)
		time.Sleep(time.Minute)
		d.Delete(state.Key{Kind: object.KindNode, Name: home})
		d.mu.Lock()
		d.of["new"] = &disk{own: d.of[home].own, copies: map[string]*folder{}, left: map[string]*folder{}}
		delete(d.of, home)
		d.mu.Unlock()
		d.Join("new")
		time.Sleep(2 * time.Minute)
		d.moved("data", home, before)
	})
}
