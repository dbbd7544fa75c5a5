package dataplane

import (
	"context"
	"net/netip"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// Admit lets a Pod of this machine onto the network, before its containers start:
// with its address, and under the policies that it is in.
func (t *DataPlane) Admit(ctx context.Context, pod *corev1.Pod, addr netip.Addr) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ready:
	}
	now := localOf(pod, addr)
	return t.pass(ctx, &passage{uid: string(pod.UID), now: &now})
}

// Dismiss takes a Pod off the network, of which nothing is left here.
func (t *DataPlane) Dismiss(ctx context.Context, uid string) error {
	return t.pass(ctx, &passage{uid: uid})
}

// A passage is a Pod's way onto the network of this machine, or off it.
type passage struct {
	uid  string
	now  *local // nil: off it
	over bool   // with mu of the data plane held, as err
	err  error
}

// passages wait for the next change of the kernel's table.
type passages struct {
	mu   sync.Mutex
	list []*passage
}

func (w *passages) add(p *passage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = append(w.list, p)
}

func (w *passages) take() []*passage {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := w.list
	w.list = nil
	return list
}

// pass has one change of the table serve all Pods that wait for one: a change takes the
// kernel the longer the more happens on the machine, and a hundred Pods may come at once.
func (t *DataPlane) pass(ctx context.Context, p *passage) error {
	t.waiting.add(p)
	t.mu.Lock()
	defer t.mu.Unlock()
	if p.over {
		return p.err
	}
	all := t.waiting.take()
	err := t.passAll(context.WithoutCancel(ctx), all) // the others' Pods may stay
	for _, one := range all {
		one.over, one.err = true, err
	}
	return err
}

// passAll changes the table for some Pods, in their order. With mu held.
func (t *DataPlane) passAll(ctx context.Context, all []*passage) error {
	touched := map[loadbalancer.Frontend]bool{} // their ports of this machine: whether a Pod that stays has it
	var gone []removedEndpoint
	before := map[string]*local{} // of the Pods that change; nil: it was not here
	for _, p := range all {
		old, there := t.here[p.uid]
		if p.now == nil && !there || p.now != nil && there && old.same(*p.now) {
			continue
		}
		if _, noted := before[p.uid]; !noted {
			if before[p.uid] = nil; there {
				before[p.uid] = &old
			}
		}
		if p.now == nil {
			delete(t.here, p.uid)
			// Who came by its ports, or by its address, is told.
			gone = append(gone, removedEndpoint{addr: old.Addr, dead: true, lazy: len(old.hostPorts) == 0})
		} else {
			t.here[p.uid] = *p.now
			for f := range p.now.hostPorts {
				touched[f] = true
			}
		}
		for f := range old.hostPorts {
			touched[f] = touched[f] || p.now != nil
		}
	}
	if len(before) == 0 || !t.begun {
		return nil
	}
	here, aliases := t.pods(), t.aliases()
	change := loadbalancer.Change{Here: &here, Aliases: &aliases, Put: map[loadbalancer.Frontend]loadbalancer.Service{}}
	if len(t.model.selections) > 0 {
		policy := t.policy()
		change.Policy = &policy
	}
	ports := t.hostPorts()
	for f, stays := range touched {
		one, has := ports[f]
		if has {
			change.Put[f] = one
		} else {
			change.Delete = append(change.Delete, f)
		}
		if stays {
			t.lead(f, addrsIn(one))
		}
	}
	t.giveBack(&change)
	if err := t.apply(ctx, &change); err != nil {
		for uid, old := range before { // who tries again must not find it done
			if delete(t.here, uid); old != nil {
				t.here[uid] = *old
			}
		}
		return err
	}
	t.cfg.Names.SetClients(t.dnsClients())
	t.depart(gone...)
	return nil
}
