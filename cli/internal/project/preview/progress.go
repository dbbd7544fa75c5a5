package preview

import (
	"context"
	"sync"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// How often the progress of a copy is shown on a terminal, and in a log.
const pollInterval = time.Second

// showProgress shows the progress of the copy until stop is called.
func (p *Preview) showProgress(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var running sync.WaitGroup
	running.Go(func() {
		bar := p.NewBar("copying")
		defer bar.Clear()

		bar.Set(0, 0)
		p.pollProgress(ctx, bar.Set)
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// pollProgress ignores errors, because the copy's own call reports those that matter.
func (p *Preview) pollProgress(ctx context.Context, show func(done, total int64)) {
	request := &skeinv1.GetFillProgressRequest{Project: p.cluster.Namespace, Source: p.request.GetSource()}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pollInterval):
		}

		resp, _ := p.cluster.GetFillProgress(ctx, request) // the fill reports its own errors
		if resp.GetDoneBytes() > 0 {
			show(resp.GetDoneBytes(), resp.GetTotalBytes())
		}
	}
}
