package main

import (
	"os"
	"strings"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// A freezer pauses Pods for exactly as long as the agent requests. The requests are files, so a
// re-executed or restarted shim can resume the Pods.
type freezer struct {
	dir     shim.Dir
	boot    string
	now     func() time.Duration
	applied map[string]freezeState // last state that this shim applied, by Pod
}

type freezeState struct {
	until  time.Duration
	active bool
}

func newFreezer(dir shim.Dir, boot string) *freezer {
	return &freezer{dir: dir, boot: boot, now: shim.SinceBoot, applied: map[string]freezeState{}}
}

// run applies freeze requests forever.
func (f *freezer) run() {
	changed := make(chan struct{}, 1)
	go watchLeases(f.dir.Freezes(), changed)
	for {
		timer := time.NewTimer(f.sync())
		select {
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// sync applies all freeze requests and returns the delay until the next sync.
func (f *freezer) sync() time.Duration {
	next := resyncInterval
	entries, _ := os.ReadDir(f.dir.Freezes()) // may not exist yet
	found := map[string]freezeState{}
	for _, e := range entries {
		pod := e.Name()
		if strings.HasPrefix(pod, ".") {
			continue
		}
		req, err := f.dir.ReadFreeze(pod)
		if err != nil || req.Boot != f.boot {
			continue
		}
		now := f.now()
		want := freezeState{until: req.Until, active: now < req.Until}
		if want.active {
			next = min(next, req.Until-now)
		}
		// A Pod with an expired lease stays frozen. The fence thaws the Pod when the lease is
		// renewed.
		if f.applied[pod] != want && (want.active || !f.leaseExpired(pod, now)) {
			freeze(req.Groups, want.active)
			if want.active && !freezeActive(f.dir, pod, f.boot, f.now()) {
				freeze(req.Groups, false) // the agent has withdrawn the request in the meantime, and might not thaw the Pod again
			}
		}
		found[pod] = want
	}
	f.applied = found
	return next
}

func (f *freezer) leaseExpired(pod string, now time.Duration) bool {
	l, err := f.dir.ReadLease(pod)
	return err == nil && l.Boot == f.boot && now >= l.Freeze
}

// freezeActive reports whether a Pod has an active freeze request. If it does, the freezer is
// responsible for thawing the Pod.
func freezeActive(dir shim.Dir, pod, boot string, now time.Duration) bool {
	req, err := dir.ReadFreeze(pod)
	return err == nil && req.Boot == boot && now < req.Until
}
