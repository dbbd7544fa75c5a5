package dataplane

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// Admit connects a local Pod to the network and applies the policies that select it. It must be
// called before the Pod's containers start.
func (t *DataPlane) Admit(ctx context.Context, pod *corev1.Pod, addr netip.Addr) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ready:
	}
	if err := t.checkLimit(pod.Namespace); err != nil {
		return err
	}
	if err := t.awaitClosure(ctx, pod); err != nil {
		return err
	}

	local := newLocalPod(pod, addr)
	if err := t.awaitProject(ctx, local); err != nil {
		return err
	}
	return t.submit(ctx, &podChange{uid: string(pod.UID), pod: &local})
}

// Dismiss removes a Pod from the network. It is called after the Pod has been cleaned up on this
// node.
func (t *DataPlane) Dismiss(ctx context.Context, uid string) error {
	return t.submit(ctx, &podChange{uid: uid})
}

// A podChange is a request to add a local Pod to the network or to remove it.
type podChange struct {
	uid  string
	pod  *localPod // nil to remove the Pod
	done bool      // done and err are guarded by DataPlane.mu
	err  error
}

// podChangeQueue holds the requests that are waiting for the next update of the kernel table.
type podChangeQueue struct {
	mu   sync.Mutex
	list []*podChange
}

func (w *podChangeQueue) add(p *podChange) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = append(w.list, p)
}

func (w *podChangeQueue) take() []*podChange {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := w.list
	w.list = nil
	return list
}

// submit applies p together with all other queued changes in one table update. Updates get slower
// as the node gets busier, and a hundred Pods may start at once.
func (t *DataPlane) submit(ctx context.Context, p *podChange) error {
	t.pending.add(p)
	t.mu.Lock()
	defer t.mu.Unlock()
	if p.done {
		return p.err
	}
	batch := t.pending.take()
	err := t.applyPodChanges(context.WithoutCancel(ctx), batch) // the batch includes other callers' Pods
	for _, c := range batch {
		c.done = true
		c.err = err
	}
	return err
}

// applyPodChanges applies the changes in order, in one table update. The caller holds mu.
func (t *DataPlane) applyPodChanges(ctx context.Context, batch []*podChange) error {
	if slices.ContainsFunc(batch, func(p *podChange) bool { return p.pod == nil }) {
		if err := t.takeDenied(); err != nil {
			t.log.Debug("failed to read connections between projects", "err", err)
		}
	}

	touched := map[loadbalancer.Frontend]bool{} // affected host ports; true if a remaining Pod uses the port
	var removed []removedEndpoint
	before := map[string]*localPod{} // previous state of each changed Pod; nil if it is new
	for _, p := range batch {
		old, exists := t.localPods[p.uid]
		if p.pod == nil && !exists || p.pod != nil && exists && old.equal(*p.pod) {
			continue
		}
		if _, saved := before[p.uid]; !saved {
			before[p.uid] = nil
			if exists {
				before[p.uid] = &old
			}
		}
		if p.pod == nil {
			delete(t.localPods, p.uid)
			// Reset connections to the Pod's host ports and to its address.
			removed = append(removed, removedEndpoint{addr: old.Addr, dead: true, lazy: len(old.hostPorts) == 0})
		} else {
			t.localPods[p.uid] = *p.pod
			if !exists {
				t.closeIfDeleted(p.uid, *p.pod)
			}
			for f := range p.pod.hostPorts {
				touched[f] = true
			}
		}
		for f := range old.hostPorts {
			touched[f] = touched[f] || p.pod != nil
		}
	}
	if len(before) == 0 || !t.initialized {
		return nil
	}
	pods := t.pods()
	change := loadbalancer.Change{LocalPods: &pods, Put: map[loadbalancer.Frontend]loadbalancer.Service{}}
	t.setAliases(&change)
	if t.model.hasPolicies() {
		policy := t.policy()
		change.Policy = &policy
	}
	ports := t.hostPorts()
	for f, stays := range touched {
		svc, ok := ports[f]
		if ok {
			change.Put[f] = svc
		} else {
			change.Delete = append(change.Delete, f)
		}
		if stays {
			t.retarget(f, endpointAddrs(svc))
		}
	}
	t.restoreServicePorts(&change)
	if err := t.apply(ctx, &change); err != nil {
		for uid, old := range before { // roll back, so that a retry is not a no-op
			delete(t.localPods, uid)
			if old != nil {
				t.localPods[uid] = *old
			}
		}
		return err
	}
	t.cfg.Names.SetClients(t.dnsClients())
	t.queueFlush(removed...)
	return nil
}
