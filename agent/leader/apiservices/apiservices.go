// Package apiservices maintains the condition Available of each APIService.
package apiservices

import (
	"context"
	"sync"
	"time"

	v1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A server is checked again after checkInterval, and whenever its endpoints change. After a failure
// the interval starts at firstRetry and doubles.
const (
	checkInterval = 30 * time.Second
	firstRetry    = time.Second
	maxRetry      = 10 * time.Second
)

// messageLifetime is how long a condition keeps its message while its reason stays the same. Messages
// contain port numbers and a server's output, so they could otherwise cause a write at every check.
const messageLifetime = time.Minute

// A Checker tests aggregated API servers.
type Checker interface {
	// Endpoints returns a text that changes when the ready endpoints of api do. It does not block.
	Endpoints(api *v1.APIService) string
	// Check returns the condition Available without a time. It returns within a few seconds.
	Check(ctx context.Context, api *v1.APIService) v1.APIServiceCondition
}

// Run runs a worker for each APIService until ctx is canceled, so that a slow server delays no other.
func Run(ctx context.Context, t *controller.Term, checker Checker) error {
	watch := t.Store.Changed(state.Selector{Kind: object.KindAPIService})
	defer watch.Close()
	var workers sync.WaitGroup
	defer workers.Wait()
	type spec struct {
		uid        string
		generation int64
	}
	running := map[spec]context.CancelFunc{}
	for {
		current := map[spec]context.CancelFunc{}
		for _, row := range t.Store.List(object.KindAPIService, "", "") {
			api, err := object.Decode[v1.APIService](row)
			if err != nil {
				continue // listing the APIServices reports the error
			}
			key := spec{row.UID, api.Generation}
			current[key] = running[key]
			if current[key] == nil {
				ctx, cancel := context.WithCancel(ctx)
				current[key] = cancel
				workers.Go(func() { follow(ctx, t, checker, api) })
			}
			delete(running, key)
		}
		for _, cancel := range running {
			cancel()
		}
		running = current
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}

// follow checks one spec of an APIService until ctx is canceled.
func follow(ctx context.Context, t *controller.Term, checker Checker, api *v1.APIService) {
	var changed <-chan struct{}
	if apiregistration.Remote(api) {
		ns := api.Spec.Service.Namespace
		watch := t.Store.Changed(state.Selector{Kind: object.KindService, Namespace: ns}, state.Selector{Kind: object.KindEndpointSlice, Namespace: ns})
		defer watch.Close()
		changed = watch.C()
	}
	var last v1.APIServiceCondition
	var lastChange time.Time
	for retry := firstRetry; ; {
		endpoints := checker.Endpoints(api)
		condition := checker.Check(ctx, api)
		if ctx.Err() != nil {
			return
		}
		if condition.Reason != last.Reason || time.Since(lastChange) > messageLifetime {
			last = condition
			lastChange = time.Now()
		}
		err := record(ctx, t, api, new(last))
		if err != nil && !controller.IsConflict(err) && ctx.Err() == nil {
			t.Log.Warn("failed to record the availability of an APIService", "name", api.Name, "err", err)
		}
		delay := checkInterval
		if err != nil || condition.Status != v1.ConditionTrue {
			delay = retry
			retry = min(2*retry, maxRetry)
		} else {
			retry = firstRetry
		}
		for due := time.After(delay); due != nil; {
			select {
			case <-ctx.Done():
				return
			case <-due:
				due = nil
			case <-changed:
				if checker.Endpoints(api) != endpoints {
					due = nil
					retry = firstRetry
				}
			}
		}
	}
}

// record stores a condition unless the APIService has changed since the check, or already has it.
func record(ctx context.Context, t *controller.Term, checked *v1.APIService, next *v1.APIServiceCondition) error {
	row, ok := t.Store.Get(object.KeyOf(checked))
	if !ok {
		return nil
	}
	api, err := object.Decode[v1.APIService](row)
	if err != nil || api.UID != checked.UID || api.Generation != checked.Generation {
		return err
	}
	next.LastTransitionTime = controller.Stamp(t.Now())
	if old := apiregistration.Availability(api); old == nil {
		api.Status.Conditions = append(api.Status.Conditions, *next)
	} else {
		if old.Status == next.Status {
			next.LastTransitionTime = old.LastTransitionTime
		}
		if *old == *next {
			return nil
		}
		*old = *next
	}
	op, err := object.Put(api, row.Version)
	if err == nil {
		_, err = t.Commit(ctx, []*logv1.Op{op})
	}
	return err
}
