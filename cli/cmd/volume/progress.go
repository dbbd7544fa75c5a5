package volume

import (
	"context"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// progressInterval is how often the progress of a transfer between a node and a bucket is requested.
const progressInterval = 500 * time.Millisecond

// A progressFunc requests the progress of a transfer. total is 0 if the progress is unknown.
type progressFunc func(context.Context) (action string, done, total int64)

// pollProgress shows a bar until the result is called. Each action has its own rate.
func pollProgress(ctx context.Context, s *cmdutil.Session, first string, poll progressFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() { drawProgress(ctx, s, first, poll) })

	return func() {
		cancel()
		polling.Wait()
	}
}

func drawProgress(ctx context.Context, s *cmdutil.Session, current string, poll progressFunc) {
	bar := s.NewBar(current)
	defer func() { bar.Clear() }()

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(progressInterval):
		}

		action, done, total := poll(ctx)
		if total == 0 {
			bar.Clear()
			continue
		}

		if action != current {
			bar.Clear()
			current = action
			bar = s.NewBar(current)
		}
		if done >= total {
			bar.Describe(bytesize.BinaryWithUnit(done) + " read; storing and checking the data")
			continue
		}
		bar.Set(done, total)
	}
}
