package scheduler

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// renewLimits gives the Pods that wait what the LimitRanges of their namespaces say now: they may
// have been made before those.
func (p *Scheduler) renewLimits(ctx context.Context) error {
	for {
		ops, err := p.outdatedLimits()
		if err != nil || len(ops) == 0 {
			return err
		}
		if _, err = p.Commit(ctx, ops); err != nil {
			p.renewed = nil
			return err
		}
		if !controller.Full(ops) { // else there may be more, which must not be bound as they are
			return nil
		}
	}
}

// outdatedLimits proposes the Pods that change by it.
func (p *Scheduler) outdatedLimits() (ops []*logv1.Op, err error) {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	if p.renewed == nil || p.limits != p.Cache.LimitNews {
		p.renewed, p.limits = map[*cache.Pod]bool{}, p.Cache.LimitNews
	}
	for _, one := range p.waiting.Sorted() {
		if _, known := p.Cache.Limits(one.Key.Namespace); !known || p.renewed[one] {
			continue
		}
		if controller.Full(ops) {
			break // the others follow
		}
		p.renewed[one] = true
		row, there := p.Store.Get(one.Key)
		if !there || row.Version != one.Version {
			continue
		}
		full, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		p.Cache.SetLimits(full)
		op, err := object.Put(full, row.Version)
		if err != nil {
			return nil, err
		}
		if string(op.GetPut().GetBody()) != string(row.Body) {
			ops = append(ops, op)
		}
	}
	return ops, nil
}
