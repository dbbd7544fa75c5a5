// Package watchdog sends liveness notifications to the shim, which restarts the agent if they stop.
package watchdog

import (
	"context"
	"log/slog"
	"net"
	"time"
)

const (
	interval      = 2 * time.Second
	startInterval = 50 * time.Millisecond // used until the agent accepts connections
)

// Config configures the watchdog.
type Config struct {
	Notify func() error // notifies the shim; nil if there is no shim
	Socket string       // path of the agent's client socket; may be empty
	// Check acquires the agent's central locks, so it blocks if the agent is deadlocked.
	Check  func()
	Logger *slog.Logger
}

// Run notifies the shim periodically until ctx is done. The first notification is sent once the
// agent accepts client connections.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Notify == nil {
		<-ctx.Done()
		return nil
	}
	serving := false
	for {
		next := interval
		if serving = serving || listening(ctx, cfg.Socket); !serving {
			next = startInterval
		} else {
			cfg.Check()
			if err := cfg.Notify(); err != nil {
				cfg.Logger.Warn("failed to send watchdog notification", "err", err)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(next):
		}
	}
}

// listening reports whether the Unix socket accepts connections.
func listening(ctx context.Context, socket string) bool {
	if socket == "" {
		return true
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
