//go:build kernel

package main

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

func (p *testPod) freezer() *freezer {
	f := newFreezer(p.dir, "this-boot")
	f.now = func() time.Duration { return p.now }
	return f
}

func (p *testPod) freeze(until time.Duration) {
	p.t.Helper()
	if err := p.dir.WriteFreeze("pod", shim.Freeze{Boot: "this-boot", Until: until, Groups: []string{p.group}}); err != nil {
		p.t.Fatal(err)
	}
}

func TestFreezeEndsAtDeadline(t *testing.T) {
	t.Parallel()
	for name, restarted := range map[string]bool{"same shim": false, "restarted shim": true} {
		t.Run(name, func(t *testing.T) {
			p := newTestPod(t)
			p.expectRunning("at the start")
			f := p.freezer()
			p.freeze(3 * time.Second)
			if next := f.sync(); next > 3*time.Second {
				t.Errorf("next sync in %v, want at most 3s", next)
			}
			p.expectStopped("frozen")
			if restarted {
				p.fence().sync(true) // the new shim's fence must not thaw it
				f = p.freezer()
				f.sync()
				p.expectStopped("frozen, with a new shim")
			}
			p.now = 3 * time.Second
			f.sync()
			p.expectRunning("after the deadline")
		})
	}
}

func TestFreezeAndLeaseAreIndependent(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	p.expectRunning("at the start")
	fence := p.fence()
	freezer := p.freezer()
	p.lease(time.Second, time.Hour)
	p.now = time.Second
	fence.sync(false)
	p.freeze(2 * time.Second)
	freezer.sync()
	p.now = 2 * time.Second
	freezer.sync()
	p.expectStopped("lease lapsed and freeze ended")

	p.freeze(4 * time.Second)
	freezer.sync()
	p.lease(time.Hour, 2*time.Hour)
	fence.sync(false)
	p.expectStopped("lease renewed during the freeze")
	p.now = 4 * time.Second
	freezer.sync()
	p.expectRunning("lease valid and freeze ended")
}
