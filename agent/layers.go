package agent

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"
)

// together returns a layer that runs its components concurrently.
func together(components ...func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, run := range components {
			group.Go(func() error { return run(ctx) })
		}
		return group.Wait()
	}
}

// runLayers starts layers bottom-up and stops them top-down: a layer's context is canceled only
// after all layers above it have returned. A failure in any layer stops all of them.
func runLayers(ctx context.Context, layers ...func(context.Context) error) error {
	if len(layers) == 0 {
		<-ctx.Done()
		return nil
	}
	lower, stop := context.WithCancel(context.WithoutCancel(ctx))
	upper, drain := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		defer drain() // upper layers must not outlive this one
		done <- layers[0](lower)
	}()
	err := runLayers(upper, layers[1:]...)
	stop()
	return errors.Join(err, <-done)
}
