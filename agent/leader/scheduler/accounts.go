package scheduler

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// applyAccounts makes Pods schedulable once the ServiceAccount that they wait for exists. It
// handles one batch; the writes trigger another sync.
func (p *Scheduler) applyAccounts(ctx context.Context) error {
	ops, err := p.planAccounts()
	if err == nil {
		_, err = p.Commit(ctx, ops)
	}
	return err
}

func (p *Scheduler) planAccounts() (ops []*logv1.Op, err error) {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for key, cached := range p.waiting {
		if cached.Account == "" || controller.Full(ops) {
			continue
		}
		if _, exists := p.Store.Get(state.Key{Kind: object.KindServiceAccount, Namespace: key.Namespace, Name: cached.Account}); !exists {
			continue
		}
		pod, err := controller.ReadPod(p.Store, cached)
		if err != nil {
			return nil, err
		}
		store.EndAccountWait(p.Store, pod)
		op, err := object.Put(pod, cached.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}
