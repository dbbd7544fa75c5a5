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

// A Report is what the owner of a volume says of one of its copies.
type Report struct {
	Volume     string // its ID
	Generation int64  // of the owner's data
	Node       string // that keeps the copy
	// At is the moment of the volume that the last whole copy has; the zero time if there is
	// none, or nothing new to say of it.
	At           time.Time
	Bytes, Files int64
	Problem      string // why there is no newer one
	Warning      string // metadata that the replica lacks, although it is usable
	// Sent is how many bytes the last copy had to send: where it is little the next is quick.
	Sent int64
	// Stopped tells that no container had the volume when the copy was made, and that none gets
	// it: it was made once the volume's move was Stopping, and nothing newer comes.
	Stopped bool
	Move    time.Time // the Since of the move that it was made for
}

// A copyKey names a copy of a volume.
type copyKey struct{ volume, node string }

// lastReport returns what was last said of a copy since this leader leads.
func (c *Controller) lastReport(volume, node string) (Report, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, there := c.reports[copyKey{volume, node}]
	return r, there
}

// Report writes down what a node says of the copies of its volumes, in one transaction. It
// returns once that is in the log.
func (c *Controller) Report(ctx context.Context, node string, reports []Report) error {
	err := c.Step(ctx, controller.Everything, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.report(ctx, node, reports)
	})
	if err == nil {
		c.queue.Add(controller.Everything) // a move may go on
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
	var taken []Report // what a node says of others' volumes must not end a move
	for _, r := range reports {
		v, there := volumes[r.Volume]
		if !there {
			row, is := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: r.Volume})
			if !is {
				continue // it was deleted meanwhile
			}
			if v, err = c.read(row); err != nil {
				return err
			}
			volumes[r.Volume] = v
		}
		if v == nil || v.id() != r.Volume || v.owner() != node || storage.VolumeGeneration(v.PersistentVolume) != r.Generation {
			continue // its data has another owner by now
		}
		have := storage.CopyOn(v.Copies, r.Node)
		if have == nil {
			continue // nobody wants it any more
		}
		p.take(v, have, r)
		taken = append(taken, r)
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
	for _, r := range taken {
		c.reports[copyKey{r.Volume, r.Node}] = r
	}
	return nil
}

// take writes a report into the copy that it is of.
func (p *pass) take(v *volume, have *storage.VolumeCopy, r Report) {
	if !r.At.IsZero() {
		if have.At.IsZero() {
			p.event(v, corev1.EventTypeNormal, "CopyMade", "node "+r.Node+" has a copy of the data")
		}
		have.At, have.Bytes, have.Files, have.Lost = r.At.UTC().Truncate(time.Millisecond), r.Bytes, r.Files, false
	}
	switch {
	case r.Problem == "":
		have.Since = time.Time{}
	case have.Problem == "":
		have.Since = p.now.UTC().Truncate(time.Second)
	}
	if r.Problem != "" && r.Problem != have.Problem {
		p.event(v, corev1.EventTypeWarning, "CopyFailed", "no copy of the data on node "+r.Node+": "+r.Problem)
	}
	have.Problem = r.Problem
	if last, _ := p.lastReport(r.Volume, r.Node); r.Warning != "" && r.Warning != last.Warning {
		p.event(v, corev1.EventTypeWarning, "ReplicaIncomplete", "the replica on node "+r.Node+" is incomplete: "+r.Warning)
	}
}
