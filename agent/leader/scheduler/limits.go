package scheduler

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// renewLimits applies the current LimitRanges to pending Pods, which may be older than those
// LimitRanges.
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
		if !controller.Full(ops) { // after a full batch, more Pods may need limits before binding
			return nil
		}
	}
}

// outdatedLimits returns updates for the pending Pods whose resources differ under the current
// LimitRanges.
func (p *Scheduler) outdatedLimits() (ops []*logv1.Op, err error) {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	if p.renewed == nil || p.limitsGeneration != p.Cache.LimitGeneration {
		p.renewed = map[*cache.Pod]bool{}
		p.limitsGeneration = p.Cache.LimitGeneration
	}
	for _, cached := range p.waiting.Sorted() {
		if _, ok := p.Cache.Limits(cached.Key.Namespace); !ok || p.renewed[cached] {
			continue
		}
		if controller.Full(ops) {
			break // the next batch takes the rest
		}
		p.renewed[cached] = true
		row, ok := p.Store.Get(cached.Key)
		if !ok || row.Version != cached.Version {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		p.Cache.SetLimits(pod)
		op, err := object.Put(pod, row.Version)
		if err != nil {
			return nil, err
		}
		if string(op.GetPut().GetBody()) != string(row.Body) {
			ops = append(ops, op)
		}
	}
	return ops, nil
}
