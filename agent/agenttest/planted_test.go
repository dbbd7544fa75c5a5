package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// These tests cover situations that random seeds rarely reach. Each test finds one of the planted
// bugs.

// The leader is killed after it has recorded that a move has sent all its data, but before it
// records the new owner. The next leader must receive the final report too.
func TestMoveSurvivesLeaderFailureAfterFinalSync(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.applyStatefulSet(1)
		if !c.eventually(time.Minute, "the cluster is healthy", c.settled) {
			return
		}
		lead := c.leader()
		volumes := decoded[corev1.PersistentVolume](c.stores.latest(), object.KindPersistentVolume)
		v := volumes[slices.IndexFunc(volumes, func(v *corev1.PersistentVolume) bool { return storage.VolumeNode(v) != lead.Name })]
		ctx, stop := context.WithCancel(c.t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			p := c.newClient(7, c.machines[0])
			defer p.close()
			_, _ = moveVolume(ctx, p, v.Spec.ClaimRef.Name) // the stream breaks when the leader dies
		}()
		lead.disk.Slow(50 * time.Millisecond) // delays the next entry
		var before time.Time
		finalReported := func() bool {
			move := c.pendingMove(v.Name)
			at := c.targetReplicaTime(v.Name)
			if move == nil || !move.Stopping {
				before = at
			}
			return move != nil && move.Stopping && at.After(before)
		}
		for end := time.Now().Add(time.Minute); !finalReported() && time.Now().Before(end); time.Sleep(time.Millisecond) {
		}
		time.Sleep(20 * time.Millisecond) // the response is in flight
		if move := c.pendingMove(v.Name); move == nil || !move.Stopping {
			c.fail("the leader has not received the final report, or has already completed the move: %+v", move)
		}
		c.Kill(lead)
		stop()
		<-done
		lead.disk.Heal()
		c.advance(time.Second)
		c.Start(lead)
		c.eventually(20*time.Second, "the volume has a new owner", func() string {
			if move := c.pendingMove(v.Name); move != nil {
				return fmt.Sprintf("%+v", *move)
			}
			return ""
		})
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}

// A seed skips its failover trial if no volume has a replica at that point.
func TestVolumesFailOverAutomatically(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.autoFailover = true
		c.applyStatefulSet(1)
		victim := c.machines[1]
		if !c.eventually(time.Minute, "the cluster is healthy", c.settled) || !c.eventually(10*time.Minute, "both volumes of a Pod have replicas", func() string {
			if n := len(c.replicatedVolumes(victim)); n < 2 {
				return fmt.Sprintf("%s has %d replicated volumes", victim.Name, n)
			}
			return ""
		}) {
			return
		}
		before := c.replicatedVolumes(victim)
		c.failOverFrom(victim, rand.New(rand.NewPCG(1, 0)))
		for _, v := range allVolumes(c.stores.latest()) {
			if v.Name == before[0].Name && storage.OwnershipOf(v.PersistentVolume).Generation <= storage.OwnershipOf(before[0]).Generation {
				c.fail("%s has not failed over", v.Spec.ClaimRef.Name)
			}
		}
	})
}

// The StatefulSet of the simulation has volumes, which keep its Pods from starting on another node.
// This one has none, so only its controller prevents a duplicate.
func TestStatefulSetPodOfIsolatedNodeIsNotDuplicated(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		manifest := strings.Replace(string(deployment(stateful, 3, 1)), "kind: Deployment", "kind: StatefulSet", 1)
		p := c.newClient(0, c.machines[0])
		defer p.close()
		if _, err := p.Apply(c.t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(manifest)}); err != nil {
			c.fail("apply the StatefulSet: %v", err)
			return
		}
		if !c.eventually(time.Minute, "the cluster is healthy", c.settled) {
			return
		}
		victim := c.follower()
		c.isolate(victim)
		c.advance(time.Minute) // checks that no two Pods with the same name run
		if n, ready := len(victim.running()), c.readyNodes(); n != 1 || slices.Contains(ready, victim.Name) {
			c.fail("%s runs %d containers and the ready nodes are %v, want it lost with one container", victim.Name, n, ready)
		}
	})
}

// targetReplicaTime returns the time of the replica on the target node of a volume's move.
func (c *Cluster) targetReplicaTime(name string) time.Time {
	for _, v := range allVolumes(c.stores.latest()) {
		move := v.state.Move
		copies := v.state.Replicas
		if v.Name != name || move == nil {
			continue
		}
		if replica := storage.ReplicaOn(copies, move.To); replica != nil {
			return replica.At
		}
	}
	return time.Time{}
}

// A non-voter restarts after all of the voters from the time of its join are gone. It must have
// persisted their replacements.
func TestNonVoterPersistsReplacementVoters(t *testing.T) {
	t.Parallel()
	inCluster(t, 6, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.advance(10 * time.Second)
		old := slices.DeleteFunc(c.up(), func(m *Machine) bool { return !c.isVoter(m) })
		for _, m := range old {
			if m == c.leader() {
				continue
			}
			c.PowerOff(m)
			c.eventually(time.Minute, "the voter is replaced", func() string {
				now := slices.DeleteFunc(c.up(), func(m *Machine) bool { return !c.isVoter(m) })
				if len(now) != 3 {
					return fmt.Sprintf("got %d voters, want 3", len(now))
				}
				return ""
			})
		}
		c.advance(10 * time.Second)
		i := slices.IndexFunc(c.up(), func(m *Machine) bool { return !c.isVoter(m) })
		last := c.up()[i]
		c.Kill(last)
		id, err := identity.Load(filepath.Join(last.dir, "identity"))
		if err != nil {
			c.fail("%v", err)
			return
		}
		c.trace.add("CHECK", "%s has persisted the peers %v", last.Name, id.Peers())
		c.PowerOff(c.leader())
		c.Start(last)
		c.eventually(20*time.Second, last.Name+" serves requests", func() string { return c.serves(last) })
	})
}

// Pods that are stopped for a volume move are recreated immediately and must wait for the move.
func TestPodFollowsMovedVolume(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.applyStatefulSet(1)
		if !c.eventually(time.Minute, "the cluster is healthy", c.settled) {
			return
		}
		for _, v := range decoded[corev1.PersistentVolume](c.stores.latest(), object.KindPersistentVolume) {
			if !strings.HasPrefix(v.Spec.ClaimRef.Name, "data-") {
				continue // the volume moves together with its Pod's data claim
			}
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				_, err := moveVolume(ctx, p, v.Spec.ClaimRef.Name)
				return err
			})
			c.eventually(10*time.Second, "the volume has a new owner", func() string {
				for _, now := range decoded[corev1.PersistentVolume](c.stores.latest(), object.KindPersistentVolume) {
					if now.Name == v.Name && storage.VolumeNode(now) == storage.VolumeNode(v) {
						return "the owner is unchanged"
					}
				}
				return ""
			})
		}
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}
