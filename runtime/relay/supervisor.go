package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/helper"
)

const (
	// retryInterval applies while a port is in use or the relay cannot start.
	retryInterval = 2 * time.Second
	// statusInterval applies while the relay holds connections, or has refused some.
	statusInterval = 10 * time.Second
	restartDelay   = 100 * time.Millisecond
)

// Options configure a Supervisor.
type Options struct {
	Dir     string // for the control socket
	Program string // skeind
	Cgroup  string // empty to leave the relay in the agent's
	Logger  *slog.Logger
}

// A Supervisor keeps a relay running for as long as it has ports.
type Supervisor struct {
	Options
	changed notify.Signal

	mu     sync.Mutex
	config *Config // nil until Set is called
	status Status
	err    error

	syncing sync.Mutex // guards client
	client  *client    // nil unless a relay of this build is running
}

// NewSupervisor returns a Supervisor. It leaves a running relay alone until Set is called.
func NewSupervisor(opt Options) *Supervisor { return &Supervisor{Options: opt, changed: notify.New()} }

// Set changes the configuration. It does not block.
func (s *Supervisor) Set(cfg Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config == nil || !s.config.equal(&cfg) {
		s.config = &cfg
		s.changed.Notify()
	}
}

// Status returns the result of the last Sync.
func (s *Supervisor) Status() (Status, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status, s.err
}

// Run applies each configuration, and restarts a relay that has exited. It leaves the relay running.
func (s *Supervisor) Run(ctx context.Context) error {
	defer s.disconnect()

	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed.C():
		case <-again:
		}

		_, before := s.Status()
		if err := s.Sync(); err != nil && before == nil {
			s.Logger.Error("failed to configure the relay", "err", err)
		}
		again = s.nextSync()
	}
}

// nextSync returns a channel that is nil unless the status may change by itself.
func (s *Supervisor) nextSync() <-chan time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil || len(s.status.Unbound) > 0:
		return time.After(retryInterval)
	case s.status.Refused > 0 || s.config != nil && s.config.Held.IsValid():
		return time.After(statusInterval)
	}
	return nil
}

// Sync returns once the relay has the latest configuration.
func (s *Supervisor) Sync() error {
	s.syncing.Lock()
	defer s.syncing.Unlock()

	s.mu.Lock()
	cfg := s.config
	s.mu.Unlock()
	if cfg == nil {
		return nil
	}

	status, err := s.send(cfg)
	if errors.Is(err, errExited) {
		status, err = s.send(cfg)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status
	s.err = err
	return err
}

// send passes a configuration to a relay of this build. The caller holds syncing.
func (s *Supervisor) send(cfg *Config) (Status, error) {
	if s.client == nil {
		predecessor, err := s.adoptOrStart(cfg)
		if predecessor != nil {
			defer predecessor.close() // it retires only after its successor has the ports
		}
		if err != nil || s.client == nil {
			return Status{}, err
		}
		defer s.watch()
	}

	resp, err := s.client.call(request{Config: cfg})
	if err != nil || cfg.isEmpty() {
		s.client.close()
		s.client = nil
	}
	return resp.Status, err
}

// adoptOrStart sets client, unless no relay runs and cfg needs none. It returns the relay of another build,
// which retires when the connection closes.
func (s *Supervisor) adoptOrStart(cfg *Config) (predecessor *client, _ error) {
	build, err := helper.BuildID(s.Program)
	if err != nil {
		return nil, err
	}
	running, err := connect(s.Dir)
	if err != nil {
		return nil, err
	}

	if running != nil {
		resp, err := running.call(request{})
		if err == nil && (resp.Build == build || cfg.isEmpty()) {
			s.client = running
			return nil, nil
		}
		if err == nil {
			_, _ = running.call(request{Retire: true}) // otherwise it has exited, or was killed
		}
	}
	if cfg.isEmpty() {
		return running, nil
	}

	if s.client, err = s.spawn(build); err != nil {
		return running, fmt.Errorf("start the relay: %w", err)
	}
	return running, nil
}

// watch has Run start another relay when the client's connection ends. The caller holds syncing.
func (s *Supervisor) watch() {
	if s.client == nil {
		return
	}

	ended := s.client.ended
	go func() {
		<-ended
		time.Sleep(restartDelay)
		s.changed.Notify()
	}()
}

func (s *Supervisor) disconnect() {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	if s.client != nil {
		s.client.close()
		s.client = nil
	}
}

// LookUp returns the IPv6 networks for which the relay has recently used a stand-in address.
func (s *Supervisor) LookUp(standIn netip.Addr) ([]netip.Prefix, error) {
	c, err := connect(s.Dir)
	if c == nil {
		return nil, err
	}
	defer c.close()

	resp, err := c.call(request{LookUp: standIn})
	return resp.Visitors, err
}

// Stop closes the relay's ports. Its connections end with their Pods.
func (s *Supervisor) Stop() error {
	s.Set(Config{})
	return s.Sync()
}
