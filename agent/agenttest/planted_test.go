package agenttest

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// What chance hardly brings about. Each of these tests finds a planted bug, see bugs.

// The leader is killed when it has written down that all data of a move is sent, and not yet that it
// has a new owner: the next one has to hear it, too.
func TestAMoveEndsThoughItsLeaderDiesOnceAllIsSent(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.askForStateful(1)
		if !c.eventually(time.Minute, "all is well", c.settled) {
			return
		}
		lead := c.leader()
		volumes := decoded[corev1.PersistentVolume](c.stores.best(), object.KindPersistentVolume)
		v := volumes[slices.IndexFunc(volumes, func(v *corev1.PersistentVolume) bool { return storage.VolumeNode(v) != lead.Name })]
		ctx, stop := context.WithCancel(c.t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			p := c.person(7, c.machines[0])
			defer p.close()
			_, _ = moveVolume(ctx, p, v.Spec.ClaimRef.Name) // its stream breaks with the leader
		}()
		lead.disk.Slow(50 * time.Millisecond) // what the next entry takes
		var before time.Time
		heard := func() bool {
			move, at := c.moveOf(v.Name), c.copyMoving(v.Name)
			if move == nil || !move.Stopping {
				before = at
			}
			return move != nil && move.Stopping && at.After(before)
		}
		for end := time.Now().Add(time.Minute); !heard() && time.Now().Before(end); time.Sleep(time.Millisecond) {
		}
		time.Sleep(20 * time.Millisecond) // the answer is on its way
		if move := c.moveOf(v.Name); move == nil || !move.Stopping {
			c.fail("the leader has not heard that all is sent, or has gone on: %+v", move)
		}
		c.Kill(lead)
		stop()
		<-done
		lead.disk.Heal()
		c.pass(time.Second)
		c.Start(lead)
		c.eventually(20*time.Second, "the data has a new owner", func() string {
			if move := c.moveOf(v.Name); move != nil {
				return fmt.Sprintf("%+v", *move)
			}
			return ""
		})
		c.eventually(time.Minute, "all is well", c.settled)
	})
}

// copyMoving is the moment of the copy on the node that a volume moves to.
func (c *Cluster) copyMoving(name string) time.Time {
	for _, v := range allVolumes(c.stores.best()) {
		move, copies := v.state.Move, v.state.Copies
		if v.Name != name || move == nil {
			continue
		}
		if one := storage.CopyOn(copies, move.To); one != nil {
			return one.At
		}
	}
	return time.Time{}
}

// A node without a vote is started again when none of the voters is left by which it joined. It has to
// know those that have replaced them one by one.
func TestWhoDoesNotVoteRemembersWhoHasReplacedTheVoters(t *testing.T) {
	t.Parallel()
	inCluster(t, 6, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		c.pass(10 * time.Second)
		old := slices.DeleteFunc(c.present(), func(m *Machine) bool { return !c.votes(m) })
		for _, m := range old {
			if m == c.leader() {
				continue
			}
			c.PowerOff(m)
			c.eventually(time.Minute, "another votes instead", func() string {
				now := slices.DeleteFunc(c.present(), func(m *Machine) bool { return !c.votes(m) })
				if len(now) != 3 {
					return fmt.Sprintf("%d vote", len(now))
				}
				return ""
			})
		}
		c.pass(10 * time.Second)
		i := slices.IndexFunc(c.present(), func(m *Machine) bool { return !c.votes(m) })
		last := c.present()[i]
		c.Kill(last)
		id, err := identity.Load(filepath.Join(last.dir, "identity"))
		if err != nil {
			c.fail("%v", err)
			return
		}
		c.trace.add("CHECK", "%s remembers %v", last.Name, id.Peers())
		c.PowerOff(c.leader())
		c.Start(last)
		c.eventually(20*time.Second, last.Name+" is served", func() string { return c.serves(last) })
	})
}

// Pods that stop for the sake of their data are made again at once, and have to wait for it.
func TestAPodFollowsItsData(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.askForStateful(1)
		if !c.eventually(time.Minute, "all is well", c.settled) {
			return
		}
		for _, v := range decoded[corev1.PersistentVolume](c.stores.best(), object.KindPersistentVolume) {
			if !strings.HasPrefix(v.Spec.ClaimRef.Name, "data-") {
				continue // it moves with the data claim of its Pod
			}
			c.user(func(ctx context.Context, p *person) error {
				_, err := moveVolume(ctx, p, v.Spec.ClaimRef.Name)
				return err
			})
			c.eventually(10*time.Second, "the data has a new owner", func() string {
				for _, now := range decoded[corev1.PersistentVolume](c.stores.best(), object.KindPersistentVolume) {
					if now.Name == v.Name && storage.VolumeNode(now) == storage.VolumeNode(v) {
						return "it is where it was"
					}
				}
				return ""
			})
		}
		c.eventually(time.Minute, "all is well", c.settled)
	})
}
