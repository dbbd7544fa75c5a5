// Package policystatus records the type errors of each ValidatingAdmissionPolicy in its status. The
// status only informs the policy's author and does not affect admission. As in Kubernetes, each
// generation of a policy is checked once.
package policystatus

import (
	"context"
	"time"

	v1 "k8s.io/api/admissionregistration/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/celpolicy"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// retryInterval is the time between attempts after an error.
	retryInterval = time.Minute
	// maxWarningBytes limits the warnings of one policy. Each error quotes its expression, so they
	// could otherwise exceed the size of an object.
	maxWarningBytes = 256 << 10
)

// Run maintains the status of all policies until ctx is canceled.
func Run(ctx context.Context, t *controller.Term) error {
	policies := t.Store.Changed(state.Selector{Kind: admissionpolicy.KindPolicy})
	defer policies.Close()
	for {
		var retry <-chan time.Time
		for _, row := range t.Store.List(admissionpolicy.KindPolicy, "", "") {
			err := check(ctx, t, row)
			if ctx.Err() != nil {
				break
			}
			if err != nil && !controller.IsConflict(err) { // after a conflict, policies has a signal
				t.Log.Warn("cannot check the types of an admission policy", "policy", row.Key.Name, "err", err)
				retry = time.After(retryInterval)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-policies.C():
		case <-retry:
		}
	}
}

// check updates the status of a policy, unless it describes the current generation.
func check(ctx context.Context, t *controller.Term, row *state.Row) error {
	p, err := object.Decode[v1.ValidatingAdmissionPolicy](row)
	if err != nil || p.Status.ObservedGeneration == p.Generation {
		return err
	}
	warnings, err := celpolicy.TypeCheck(&p.Spec, crd.NewRegistry(t.Consensus.Store))
	if err != nil {
		return err
	}
	for i, w := range warnings {
		warnings[i].Warning = w.Warning[:min(len(w.Warning), maxWarningBytes/len(warnings))]
	}
	p.Status.ObservedGeneration = p.Generation
	p.Status.TypeChecking = &v1.TypeChecking{ExpressionWarnings: warnings}
	op, err := object.Put(p, row.Version)
	if err != nil {
		return err
	}
	_, err = t.Commit(ctx, []*logv1.Op{op})
	return err
}
