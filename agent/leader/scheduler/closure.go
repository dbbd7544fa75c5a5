package scheduler

import (
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// onClosure makes the scheduler try all waiting Pods again when a project opens.
func (p *Scheduler) onClosure(_ state.Key, row *state.Row) error {
	if row == nil {
		p.tried = nil
	}
	return nil
}

// holdForTrial returns a request that fits no node if a trial keeps its Pod from starting.
func (p *Scheduler) holdForTrial(cached *cache.Pod, request scheduling.Pod) scheduling.Pod {
	if _, closed := p.Store.Get(object.ClosureKey(cached.Key.Namespace)); !closed {
		return request
	}
	pod, err := controller.ReadPod(p.Store, cached)
	if err != nil {
		return request // bind does not place it either
	}

	if trial := projectop.Excluding(p.Store, pod); trial != nil {
		shape := *request.Shape
		shape.Absent = trial.Reason()
		shape.Awaits = true
		request.Shape = &shape
	}
	return request
}
