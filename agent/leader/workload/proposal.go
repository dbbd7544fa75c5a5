package workload

import (
	"fmt"
	"slices"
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

// Proposal is one step of one workload, ready to be committed.
type Proposal struct {
	Ops          []*logv1.Op
	RequeueAfter time.Duration        // requeue after this delay, if nonzero
	Events       []controller.Event   // recorded after the commit
	About        controller.Subject   // the workload
	Scheduled    []scheduling.Pod     // new Pods that were assigned a node
	Admission    controller.Admission // passes the new objects through webhooks
}

// EndAdmission completes the proposal's Admission. A workload that needs more Pods than fit in one
// step is normally requeued at once, which would be a busy loop while it waits for webhooks.
func (p *Proposal) EndAdmission() {
	p.Admission.End()
	if p.Admission.Waiting && p.RequeueAfter > 0 && p.RequeueAfter <= time.Millisecond {
		p.RequeueAfter = time.Second
	}
}

// HasClaims reports whether any of the Pods uses a claim. The scheduler binds such Pods together
// with their claims, so their workload must not choose nodes for them.
func HasClaims(pods []scheduling.Pod) bool {
	return slices.ContainsFunc(pods, func(p scheduling.Pod) bool { return len(p.Shape.Claims) > 0 })
}

// AddEvent adds an Event to record after the proposal is committed.
func (p *Proposal) AddEvent(about controller.Subject, eventType, reason, format string, args ...any) {
	p.Events = append(p.Events, controller.NewEvent(about, eventType, reason, fmt.Sprintf(format, args...)))
}

// RequeueIn requeues the workload after at most the given delay, even if nothing changes.
func (p *Proposal) RequeueIn(delay time.Duration) {
	if p.RequeueAfter == 0 || delay < p.RequeueAfter {
		p.RequeueAfter = delay
	}
}

// Put adds a write of obj, conditional on its stored version being expect (0 for a new object).
func (p *Proposal) Put(obj object.Object, expect uint64) error {
	op, err := object.Put(obj, expect)
	if err != nil {
		return err
	}
	p.Ops = append(p.Ops, op)
	return nil
}

// Finish adds a write of the workload itself. row is the stored workload on which the proposal is
// based. If the workload is unchanged, Finish only adds a check that row is still current.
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

// Create adds a write of a new Pod, and records the scheduler's choice c on the Pod if the
// scheduler made one. expect is 0, or the version of the deleted Pod whose name the new Pod reuses.
// detail describes the Pod's revision and is appended to the workload's Event.
func (p *Proposal) Create(pod *corev1.Pod, expect uint64, request scheduling.Pod, c scheduling.Choice, now time.Time, detail string) error {
	if c.Node != "" || c.Refused != nil {
		controller.SetScheduled(pod, c, now)
		object.RecordPlacement(pod, c)
	}
	if err := p.Put(pod, expect); err != nil {
		return err
	}
	p.AddEvent(p.About, corev1.EventTypeNormal, "SuccessfulCreate", "created pod %s%s", pod.Name, detail)
	switch {
	case c.Refused != nil:
		p.AddEvent(controller.AboutObject(pod), corev1.EventTypeWarning, "FailedScheduling", "%s", c.Refused)
	case c.Node != "":
		request.Node = c.Node
		p.Scheduled = append(p.Scheduled, request)
		p.AddEvent(controller.AboutObject(pod), corev1.EventTypeNormal, "Scheduled", "assigned to %s", c.Node)
	}
	return nil
}

// Stop requests graceful deletion of a Pod. It returns false if that was already requested.
func (p *Proposal) Stop(store *state.Store, pod *cache.Pod, why string, now time.Time) (changed bool, err error) {
	op, err := controller.StopPod(store, pod, now)
	if err != nil || op == nil {
		return false, err
	}
	p.Ops = append(p.Ops, op)
	p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing", "stopping: %s", why)
	p.AddEvent(p.About, corev1.EventTypeNormal, "SuccessfulDelete", "deleted pod %s: %s", pod.Key.Name, why)
	return true, nil
}

// Hold records on an evicted Pod what is blocking its eviction.
func (p *Proposal) Hold(store *state.Store, pod *cache.Pod, block core.EvictionBlock) {
	if pod.Evicted == "" || pod.Eviction.Held == block {
		return
	}
	op, err := controller.HoldPod(store, pod, block)
	if err != nil {
		return // the Pod has changed, so the workload will be requeued
	}
	p.Ops = append(p.Ops, op)
	p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "EvictionHeld", "eviction from %s is blocked: %s", pod.Node, block.Message)
}

// HeldBy records that the named disruption budgets are blocking a workload, and emits an Event when
// the block is new. If names is empty, HeldBy clears the block. requeue is called when the budgets
// allow more disruptions.
func (p *Proposal) HeldBy(b Budgets, workload state.Key, names []string, requeue func()) (text string) {
	if len(names) == 0 {
		b.Release(workload)
		return ""
	}
	text = fmt.Sprintf("Pod replacement is blocked by disruption budget %s", strings.Join(names, ", "))
	if b.Hold(workload, text, requeue) {
		p.AddEvent(p.About, corev1.EventTypeNormal, "HeldByBudget", "%s", text)
	}
	return text
}
