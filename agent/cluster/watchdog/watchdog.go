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
	// startTimeout limits how long Starting delays the first notification. An agent that cannot
	// finish starting, for example on a full disk, must still be supervised and reloadable.
	startTimeout = 30 * time.Second
)

// Config configures the watchdog.
type Config struct {
	Notify func() error // notifies the shim; nil if there is no shim
	Socket string       // path of the agent's client socket; may be empty
	// Starting reports whether the agent cannot serve requests yet, but is about to. It may be nil.
	Starting func() bool
	// Check acquires the agent's central locks, so it blocks if the agent is deadlocked.
	Check  func()
	Logger *slog.Logger
}

// Run notifies the shim periodically until ctx is done. The first notification is sent once the
// agent accepts client connections and has finished starting.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Notify == nil {
		<-ctx.Done()
		return nil
	}
	serving := false
	start := time.Now()
	starting := func() bool { return cfg.Starting != nil && time.Since(start) < startTimeout && cfg.Starting() }
	for {
		next := interval
		serving = serving || !starting() && listening(ctx, cfg.Socket)
		if !serving {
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
