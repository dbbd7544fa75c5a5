package containertest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// Freeze marks the Pods as frozen while work runs; see Frozen. Nothing is actually paused, because
// fake processes do no work.
func (d *Driver) Freeze(ctx context.Context, pods []string, timeout time.Duration, work func(context.Context) error) error {
	select {
	case d.freezing <- struct{}{}:
		defer func() { <-d.freezing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("freeze exceeded %v: %w", timeout, container.ErrThawed))
	defer cancel()
	d.mu.Lock()
	for _, pod := range pods {
		d.frozen[pod] = true
	}
	d.mu.Unlock()
	err := work(ctx)
	if err == nil {
		err = context.Cause(ctx)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, pod := range pods {
		if !d.frozen[pod] && err == nil {
			err = fmt.Errorf("freeze %s: %w", pod, container.ErrThawed)
		}
		delete(d.frozen, pod)
	}
	return err
}

// testFreeze covers a normal freeze, a timeout, and a Pod that is killed while frozen.
func testFreeze(p *harness) {
	first, second := p.start("one", "c", "stubborn"), p.start("two", "c", "sleep")
	p.awaitLines(first, 1)
	p.awaitLines(second, 1)
	pods := []string{"one", "two", "gone"} // a Pod that no longer exists counts as frozen
	failed := errors.New("failed")
	for _, want := range []error{nil, failed} {
		if err := p.Driver.Freeze(p.ctx, pods, time.Minute, func(context.Context) error { return want }); !errors.Is(err, want) {
			p.t.Errorf("Freeze with work returning %v: got %v", want, err)
		}
	}
	err := p.Driver.Freeze(p.ctx, pods, 50*time.Millisecond, func(ctx context.Context) error {
		<-ctx.Done()
		return context.Cause(ctx)
	})
	if !errors.Is(err, container.ErrThawed) {
		p.t.Errorf("Freeze past its timeout: got %v, want ErrThawed", err)
	}
	err = p.Driver.Freeze(p.ctx, pods, time.Minute, func(ctx context.Context) error { return p.Driver.Stop(ctx, first, 0) })
	if !errors.Is(err, container.ErrThawed) {
		p.t.Errorf("Freeze with a killed Pod: got %v, want ErrThawed", err)
	}
	p.must(p.Driver.Stop(p.ctx, second, time.Minute)) // the Pod has resumed, so the container handles SIGTERM
	if s := p.exited(second); s.Signal == 9 {
		p.t.Errorf("after thaw: got %+v, want a graceful exit", s)
	}
}
