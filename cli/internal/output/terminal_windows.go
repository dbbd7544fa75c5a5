package output

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/windows"
)

// EnableEscapes makes the console process escape sequences instead of displaying them. Older
// consoles without that support are left unchanged.
func EnableEscapes(files ...*os.File) {
	for _, file := range files {
		handle := windows.Handle(file.Fd())
		var mode uint32
		if windows.GetConsoleMode(handle, &mode) == nil {
			_ = windows.SetConsoleMode(handle, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING)
		}
	}
}

// NotifyResize returns a channel that is signaled whenever the terminal may have been resized,
// until ctx is done. Windows has no resize signal, so it fires periodically.
func NotifyResize(ctx context.Context) <-chan struct{} {
	changed := make(chan struct{}, 1)
	go func() {
		tick := time.NewTicker(250 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				select {
				case changed <- struct{}{}:
				default: // a signal is already pending
				}
			}
		}
	}()
	return changed
}
