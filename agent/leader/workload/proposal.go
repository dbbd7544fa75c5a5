package workload

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Proposal is one step of one workload, ready to be written.
type Proposal struct {
	Ops    []*logv1.Op
	Again  time.Duration      // look again then, without anything having changed; 0: no need
	Events []controller.Event // to be recorded once it is written
	About  controller.Subject // the workload
	Made   []scheduling.Pod   // new Pods that have a node
}

// AddEvent has an Event recorded once the proposal is written.
func (p *Proposal) AddEvent(about controller.Subject, kind, reason, text string, args ...any) {
	p.Events = append(p.Events, controller.NewEvent(about, kind, reason, fmt.Sprintf(text, args...)))
}

// LookAgain has the workload looked at after a while, though nothing may have changed.
func (p *Proposal) LookAgain(in time.Duration) {
	if p.Again == 0 || in < p.Again {
		p.Again = in
	}
}

// Put writes an object that has this version in the log; 0: it is new.
func (p *Proposal) Put(obj object.Object, expect uint64) error {
	op, err := object.Put(obj, expect)
	if err != nil {
		return err
	}
	p.Ops = append(p.Ops, op)
	return nil
}

// Finish writes the workload itself, of which row is what the proposal is based on. Where nothing of it
// has changed it makes sure that this is still so.
func (p *Proposal) Finish(obj object.Object, row *state.Row) error {
	op, err := object.Put(obj, row.Version)
	if err != nil {
		return err
	}
	if string(op.GetPut().GetBody()) == string(row.Body) {
		if len(p.Ops) == 0 {
			return nil
		}
		op = object.Check(row.Key, row.Version)
	}
	p.Ops = append(p.Ops, op)
	return nil
}

// Create writes a new Pod with what placement chose for it, if it was asked. of says what it is made
// of, for the workload's Event; expect is the version of what goes under its name.
func (p *Proposal) Create(pod *corev1.Pod, expect uint64, asked scheduling.Pod, c scheduling.Choice, now time.Time, of string) error {
	if c.Node != "" || c.Refused != nil {
		controller.SetScheduled(pod, c, now)
		object.NotePlaced(pod, c)
	}
	if err := p.Put(pod, expect); err != nil {
		return err
	}
	p.AddEvent(p.About, corev1.EventTypeNormal, "SuccessfulCreate", "made pod %s%s", pod.Name, of)
	switch {
	case c.Refused != nil:
		p.AddEvent(controller.AboutObject(pod), corev1.EventTypeWarning, "FailedScheduling", "%s", c.Refused)
	case c.Node != "":
		asked.Node = c.Node
		p.Made = append(p.Made, asked)
		p.AddEvent(controller.AboutObject(pod), corev1.EventTypeNormal, "Scheduled", "placed on %s", c.Node)
	}
	return nil
}

// Stop asks a Pod to go, and tells whether that is news.
func (p *Proposal) Stop(store *state.Store, pod *cache.Pod, why string, now time.Time) (news bool, err error) {
	op, err := controller.StopPod(store, pod, now)
	if err != nil || op == nil {
		return false, err
	}
	p.Ops = append(p.Ops, op)
	p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing", "stopped, as %s", why)
	p.AddEvent(p.About, corev1.EventTypeNormal, "SuccessfulDelete", "removed pod %s, as %s", pod.Key.Name, why)
	return true, nil
}

// Hold notes what keeps an evicted Pod.
func (p *Proposal) Hold(store *state.Store, pod *cache.Pod, block core.EvictionBlock) {
	if pod.Evicted == "" || pod.Eviction.Held == block {
		return
	}
	op, err := controller.HoldPod(store, pod, block)
	if err != nil {
		return // it has changed, and is looked at again
	}
	p.Ops = append(p.Ops, op)
	p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "EvictionHeld", "it stays on %s for now: %s", pod.Node, block.Message)
}

// HeldBy notes that budgets hold a workload up, and tells so once; no names: none does. look has it
// looked at once they allow more.
func (p *Proposal) HeldBy(b Budgets, workload state.Key, names []string, look func()) (text string) {
	if len(names) == 0 {
		b.Release(workload)
		return ""
	}
	text = fmt.Sprintf("Pods are not replaced yet: the budget %s needs them", strings.Join(names, ", "))
	if b.Hold(workload, text, look) {
		p.AddEvent(p.About, corev1.EventTypeNormal, "HeldByBudget", "%s", text)
	}
	return text
}
