// Package holds decides about the projects that a recovery has held. It compares each with the nodes'
// records of what last ran, and then lets it run or stops its Pods. Package releases frees the services
// that an apply writes.
package holds

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// The nodes' records are not in the store, so they are polled while a hold exists.
	activeInterval = 250 * time.Millisecond
	idleInterval   = 5 * time.Second
	// reportTimeout is how long a new leader waits for the records of a node that is ready.
	reportTimeout = time.Minute
)

// Records returns what the nodes have reported in this term.
type Records interface {
	// NodeRuns returns a node's records of what last ran, by project.
	NodeRuns(node string) (projects map[string]volumename.Runs, reported bool)
	// Unknown lists the volumes on the nodes that the cluster does not know.
	Unknown() []*skeinv1.UnknownVolume
}

type checker struct {
	*controller.Term
	records Records
	start   time.Time
}

// Run maintains the holds until ctx is canceled. It is idle while there are none.
func Run(ctx context.Context, t *controller.Term, records Records) error {
	watch := t.Store.Changed(state.Selector{Kind: release.KindHistory, Index: release.IndexHeld}, state.Selector{Kind: cluster.KindRecovery})
	defer watch.Close()

	c := &checker{Term: t, records: records, start: time.Now()}
	for {
		delay, err := c.sync(ctx)
		switch {
		case err == nil, ctx.Err() != nil:
		case controller.IsConflict(err):
			delay = activeInterval
		default:
			t.Log.Warn("cannot check the held projects", "err", err)
			delay = idleInterval
		}

		var next <-chan time.Time
		if delay > 0 {
			next = time.After(delay)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-next:
		}
	}
}

// sync returns the delay until the next sync, or 0 if only a change in the store requires one.
func (c *checker) sync(ctx context.Context) (delay time.Duration, _ error) {
	awaitsNodes, err := c.findMissingProjects(ctx)
	errs := []error{err}
	if awaitsNodes {
		delay = idleInterval
	}

	held := c.Store.List(release.KindHistory, "", release.IndexHeld)
	if len(held) > 0 {
		delay = idleInterval
	}
	for _, row := range held {
		active, err := c.syncProject(ctx, row.Key.Namespace)
		if err != nil {
			errs = append(errs, fmt.Errorf("project %s: %w", row.Key.Namespace, err))
		}
		if active {
			delay = activeInterval
		}
	}

	if delay > 0 && time.Since(c.start) < idleInterval { // the nodes are about to report
		delay = activeInterval
	}
	return delay, errors.Join(errs...)
}
