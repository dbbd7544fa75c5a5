// Package updates checks the tags that Compose projects follow, and submits their new images as
// releases. Package plan makes the decisions. All progress is in a release.Updates, so any leader can
// continue.
package updates

import (
	"context"
	"sync"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Registry reads from image registries. It must be safe for concurrent use. Its errors can be of type
// *autoupdate.RetryError.
type Registry interface {
	// Latest returns the digest of a tag, at the cost of one HEAD request.
	Latest(ctx context.Context, q autoupdate.Query) (string, error)
	Variants(ctx context.Context, q autoupdate.Query, digest string) (autoupdate.Variants, error)
}

// Releases runs updates. It is implemented by releases.Controller.
type Releases interface {
	SubmitUpdate(ctx context.Context, req releases.UpdateRequest) (*skeinv1.SubmitReleaseResponse, error)
	Coverage(ctx context.Context, namespace string, options *skeinv1.TrialOptions) (*release.Coverage, error)
}

// A Controller runs the automatic updates during one term.
type Controller struct {
	term     *controller.Term
	registry Registry
	releases Releases
	starting chan struct{} // held while an automatic update starts, so that no other does
}

// New returns a controller for one term.
func New(term *controller.Term, registry Registry, releases Releases) *Controller {
	return &Controller{term: term, registry: registry, releases: releases, starting: make(chan struct{}, 1)}
}

// selectors match the policies and the states in a namespace, or in all if it is empty.
func selectors(namespace string) []state.Selector {
	return []state.Selector{
		{Kind: object.KindConfigMap, Namespace: namespace, Index: object.LabelIndex(autoupdate.Label, autoupdate.PolicyKey)},
		{Kind: release.KindUpdates, Namespace: namespace},
	}
}

// Run runs until ctx is canceled. Each project has its own worker, so that a slow registry delays no
// other project.
func (c *Controller) Run(ctx context.Context) error {
	watch := c.term.Store.Changed(selectors("")...)
	defer watch.Close()
	var group sync.WaitGroup
	defer group.Wait()

	workers := map[string]context.CancelFunc{}
	for {
		namespaces := c.namespaces()
		for namespace, stop := range workers {
			if !namespaces[namespace] {
				stop()
				delete(workers, namespace)
			}
		}
		for namespace := range namespaces {
			if workers[namespace] == nil {
				workerCtx, stop := context.WithCancel(ctx)
				workers[namespace] = stop
				group.Go(func() { c.newWorker(namespace).run(workerCtx) })
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}

func (c *Controller) namespaces() map[string]bool {
	namespaces := map[string]bool{}
	for _, s := range selectors("") {
		for _, row := range c.term.Store.List(s.Kind, "", s.Index) {
			namespaces[row.Key.Namespace] = true
		}
	}
	return namespaces
}
