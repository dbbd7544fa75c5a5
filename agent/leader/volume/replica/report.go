package replica

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Report is a volume owner's report on one of its replicas.
type Report struct {
	Volume     string // volume ID
	Generation int64  // generation of the owner's data
	Node       string // node that keeps the replica
	// At is when the last complete replica was taken. It is zero if there is no complete replica or
	// the replica has not changed.
	At           time.Time
	Bytes, Files int64
	Problem      string // why the replica could not be updated
	Full         bool   // the problem is that the replica's disk lacks space
	Warning      string // metadata that the replica lacks, although it is usable
	// Sent is the size of the last transfer in bytes. If it is small, the next transfer will be
	// quick.
	Sent int64
	// Stopped is set if the replica is final: it was taken while the move was Stopping and no
	// container used the volume, so no newer data will follow.
	Stopped bool
	Move    time.Time // VolumeMove.Since of the move that the replica was taken for
}

// A replicaKey identifies a replica of a volume.
type replicaKey struct{ volume, node string }

// lastReport returns the latest report on a replica in this term.
func (c *Controller) lastReport(volume, node string) (Report, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.reports[replicaKey{volume, node}]
	return r, ok
}

// Report records a node's reports on the replicas of its volumes in one transaction, and returns
// once that is committed.
func (c *Controller) Report(ctx context.Context, node string, reports []Report) error {
	err := c.Step(ctx, controller.Everything, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.report(ctx, node, reports)
	})
	if err == nil {
		c.queue.Add(controller.Everything) // a move may be able to advance
	}
	return err
}

func (c *Controller) report(ctx context.Context, node string, reports []Report) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	p := &pass{Controller: c, now: c.Now()}
	volumes := map[string]*volume{}
	var accepted []Report // reports on other nodes' volumes must not complete a move
	for _, r := range reports {
		v, seen := volumes[r.Volume]
		if !seen {
			row, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: r.Volume})
			if !ok {
				continue // deleted in the meantime
			}
			if v, err = c.read(row); err != nil {
				return err
			}
			volumes[r.Volume] = v
		}
		if v == nil || v.id() != r.Volume || v.owner() != node || v.own.Generation != r.Generation {
			continue // the owner has changed
		}
		replica := storage.ReplicaOn(v.Copies, r.Node)
		if replica == nil {
			continue // the replica is no longer needed
		}
		p.applyReport(v, replica, r)
		accepted = append(accepted, r)
	}
	for _, v := range volumes {
		if v == nil {
			continue
		}
		if err := p.put(v); err != nil {
			return err
		}
	}
	if _, err := c.Commit(ctx, p.ops); err != nil {
		return err
	}
	c.Events.Add(p.events...)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range accepted {
		c.reports[replicaKey{r.Volume, r.Node}] = r
	}
	return nil
}

// applyReport updates a replica from a report.
func (p *pass) applyReport(v *volume, replica *storage.VolumeReplica, r Report) {
	if !r.At.IsZero() {
		if replica.At.IsZero() {
			p.event(v, corev1.EventTypeNormal, "CopyMade", "node "+r.Node+" has a complete replica")
		}
		replica.At = r.At.UTC().Truncate(time.Millisecond)
		replica.Bytes = r.Bytes
		replica.Files = r.Files
		replica.Lost = false
	}
	switch {
	case r.Problem == "":
		replica.Since = time.Time{}
	case replica.Problem == "":
		replica.Since = p.now.UTC().Truncate(time.Second)
	}
	if r.Problem != "" && r.Problem != replica.Problem {
		p.event(v, corev1.EventTypeWarning, "CopyFailed", "cannot replicate to node "+r.Node+": "+r.Problem)
	}
	replica.Problem = r.Problem
	replica.Full = r.Full
	if last, _ := p.lastReport(r.Volume, r.Node); r.Warning != "" && r.Warning != last.Warning {
		p.event(v, corev1.EventTypeWarning, "ReplicaIncomplete", "the replica on node "+r.Node+" is incomplete: "+r.Warning)
	}
}
