package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/mirrorstate"
)

// readMirrored returns the volume with an ID if it has a confirmed mirror record, or nil.
func (c *Controller) readMirrored(id string) (*volume, error) {
	row, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id})
	if !ok {
		return nil, nil
	}
	v, err := c.read(row)
	if err != nil || v == nil || v.id() != id || !c.confirmed(v) {
		return nil, err
	}
	return v, nil
}

// ProposeMirror applies the proposal of a mirrored volume's primary, and returns the current record.
// Flushes may be waiting for it, so it does not wait for the other controllers.
func (c *Controller) ProposeMirror(ctx context.Context, node, id string, proposal mirrorstate.Proposal) (record mirrorstate.Record, err error) {
	err = c.Step(ctx, controller.Everything, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		v, err := c.readMirrored(id)
		if err != nil || v == nil {
			return 0, errors.Join(err, fmt.Errorf("volume %s has no confirmed mirror record", id))
		}
		before := v.state.Mirror.Record
		if record, err = before.Accept(node, proposal); errors.Is(err, mirrorstate.ErrConflict) {
			return 0, nil
		} else if err != nil {
			return 0, err
		}
		v.state.Mirror.Set(record, c.Now())
		ops, err := object.PutVolumeState(c.Store, c.Format(), v.PersistentVolume, v.state)
		if err != nil {
			return 0, err
		}
		if _, err := c.Commit(ctx, ops); err != nil {
			return 0, err
		}
		for _, m := range record.Members {
			switch was := before.Member(m.Image).InSync; {
			case was && !m.InSync && m.Image != before.Lost:
				c.Events.Add(controller.NewEvent(v.about(), corev1.EventTypeWarning, "MirrorLost", "the mirror on "+m.Node+" is out of date; writes continue without it"))
			case !was && m.InSync:
				c.Events.Add(controller.NewEvent(v.about(), corev1.EventTypeNormal, "MirrorInSync", "the mirror on "+m.Node+" is in sync"))
			}
		}
		return 0, nil
	})
	if err != nil {
		return mirrorstate.Record{}, err
	}
	return record, nil
}

// ReportMirrors records the copies on a node's disk. It returns the IDs of those that the node
// should remove, because it is no longer a member.
func (c *Controller) ReportMirrors(node string, copies []storage.MirrorCopy) (unneeded []string) {
	reports := map[string]storage.MirrorCopy{}
	orphans := map[string]time.Time{}
	c.mu.Lock()
	knownOrphans := c.orphans[node]
	c.mu.Unlock()
	for _, report := range copies {
		reports[report.Volume] = report
		row, exists := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: report.Volume})
		if !exists && report.Image != report.Record.Primary && report.Record.Generation >= c.generation() {
			orphans[report.Volume] = cmp.Or(knownOrphans[report.Volume], time.Now())
		}
		if since, orphan := orphans[report.Volume]; orphan && time.Since(since) > keepOrphans || exists && c.excludes(row, node, report.Record) {
			unneeded = append(unneeded, report.Volume)
		}
	}
	c.mu.Lock()
	old, reported := c.mirrors[node]
	c.mirrors[node] = reports
	c.orphans[node] = orphans
	c.mu.Unlock()
	if !reported && len(reports) > 0 || !maps.EqualFunc(old, reports, sameForPlanning) {
		c.queue.Add(controller.Everything)
	}
	return unneeded
}

// keepOrphans is how long a node keeps a mirror of a volume that was deleted while the node was
// down. A primary's copy is never removed for that reason, like a directory.
const keepOrphans = 24 * time.Hour

// excludes reports whether a volume no longer has the copy on a node that has stored the record.
func (c *Controller) excludes(row *state.Row, node string, record mirrorstate.Record) bool {
	v, err := c.read(row)
	switch {
	case err != nil || v == nil || v.id() != v.Name:
		return false
	case v.state.Mirror != nil:
		return c.confirmed(v) && v.state.Mirror.On(node).Image == "" && v.state.Mirror.After(record)
	}
	former := v.state.FormerMirror
	return former != nil && !v.own.Mirrored && !v.state.Missing() && former.Generation >= c.generation() && !record.After(*former)
}

// sameForPlanning compares two reports without their counters.
func sameForPlanning(a, b storage.MirrorCopy) bool {
	return a.Image == b.Image && a.Record.Revision == b.Record.Revision && a.Epoch == b.Epoch && a.Blank == b.Blank && a.Failed == b.Failed &&
		a.Problem == b.Problem && a.Released.Equal(b.Released) && a.Conversion == b.Conversion &&
		slices.EqualFunc(a.Mirrors, b.Mirrors, func(a, b mirrorstate.Mirror) bool { return a.Problem == b.Problem })
}

// mirrorReport returns the latest report on a member in this term.
func (c *Controller) mirrorReport(v *volume, m mirrorstate.Member) (storage.MirrorCopy, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if report, ok := c.mirrors[m.Node][v.id()]; ok && report.Image == m.Image {
		return report, true
	}
	return storage.MirrorCopy{}, false
}
