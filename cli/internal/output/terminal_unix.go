//go:build unix

package output

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// EnableEscapes does nothing, because Unix terminals always process escape sequences.
func EnableEscapes(...*os.File) {}

// NotifyResize returns a channel that is signaled whenever the terminal may have been resized,
// until ctx is done.
func NotifyResize(ctx context.Context) <-chan struct{} {
	signals := make(chan os.Signal, 1)
	changed := make(chan struct{}, 1)
	signal.Notify(signals, syscall.SIGWINCH)
	go func() {
		defer signal.Stop(signals)
		for {
			select {
			case <-ctx.Done():
				return
			case <-signals:
				select {
				case changed <- struct{}{}:
				default: // a signal is already pending; the receiver reads the current size
				}
			}
		}
	}()
	return changed
}
