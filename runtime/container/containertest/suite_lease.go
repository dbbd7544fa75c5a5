package containertest

import "time"

// testLease renews a lease once and lets it expire.
func testLease(p *harness) {
	id := p.start("pod", "c", "stubborn")
	other := p.start("other", "c", "sleep")
	p.awaitLines(id, 1)
	p.awaitLines(other, 1)
	start := p.Driver.SinceBoot()
	p.must(p.Driver.Lease(p.ctx, "pod", start+200*time.Millisecond, start+300*time.Millisecond))
	p.must(p.Driver.Lease(p.ctx, "pod", start+600*time.Millisecond, start+800*time.Millisecond))
	s := p.exited(id)
	if took := p.Driver.SinceBoot() - start; took < 800*time.Millisecond || took > 3*time.Second {
		p.t.Errorf("killed %v after the lease was sent, want 800ms", took)
	}
	if s.Signal != 9 || !s.LeaseLost {
		p.t.Errorf("got %+v, want signal 9 and LeaseLost", s)
	}
	if s, _ := p.status(other); s.PID == 0 {
		p.t.Errorf("Pod without a lease: got %+v, want running", s)
	}
	start = p.Driver.SinceBoot()
	p.must(p.Driver.Lease(p.ctx, "pod", start+time.Hour, start+2*time.Hour))
	again := p.start("pod", "again", "sleep")
	p.awaitLines(again, 1)
	if s, _ := p.status(again); s.PID == 0 {
		p.t.Errorf("after a new lease: got %+v, want running", s)
	}
}
