package dockerguard

import (
	"context"
	"errors"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/inert"
)

// replaceTimeout limits the work for one project. The removal of a container deletes its files.
const replaceTimeout = 5 * time.Minute

// keepInert maintains the inert containers of all projects. It does so at once, after each signal, and after a
// failure. A prune can remove the image between two steps, so the first retry is quick.
func (g *Guard) keepInert(ctx context.Context, engine *dockerengine.Client, signal <-chan struct{}) {
	const firstDelay = 50 * time.Millisecond
	delay := firstDelay
	for {
		var retry <-chan time.Time
		failed := false
		for _, namespace := range g.cfg.Originals.Namespaces() {
			switch err := g.syncInert(ctx, engine, namespace); {
			case err == nil, ctx.Err() != nil:
			case errors.Is(err, inert.ErrBusy):
				retry = time.After(pollInterval)
			default:
				failed = true
				if delay > pollInterval {
					g.log.Warn("cannot update the inert containers of a moved project", "namespace", namespace, "err", err)
				}
			}
		}

		if failed {
			retry = time.After(delay)
			delay = min(2*delay, resync)
		} else {
			delay = firstDelay
		}
		select {
		case <-ctx.Done():
			return
		case <-signal:
		case <-retry:
		}
	}
}

// syncInert leaves a project alone during a move.
func (g *Guard) syncInert(ctx context.Context, engine *dockerengine.Client, namespace string) error {
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()

	p, err := object.DockerProjectOf(g.cfg.Replica.Store(), namespace)
	switch {
	case err != nil, p == nil && !g.isSynced():
		return err
	case p == nil, p.Node != g.cfg.Node, p.Phase == dockerproject.Returned:
		if err := g.cfg.Originals.Remove(ctx, engine, namespace); err != nil {
			return err
		}
		g.sweepC.Notify() // the guard may be idle now
		return nil
	case p.Phase != dockerproject.Moved:
		return nil
	}

	wereFree, err := g.cfg.Originals.Replace(ctx, engine, namespace)
	for _, name := range wereFree {
		g.log.Info("created a deleted inert container again", "container", name, "namespace", namespace)
	}
	return err
}

func (g *Guard) isSynced() bool {
	select {
	case <-g.cfg.Replica.SyncedC():
		return true
	default:
		return false
	}
}
