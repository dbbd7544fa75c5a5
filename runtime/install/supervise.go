package install

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A Service is the agent and its shim.
type Service interface {
	// Reload makes the shim start the installed program. It fails if there is no shim.
	Reload() error
	// Started reports whether the agent that Reload asked for is serving. It returns an error once
	// that agent or the shim has exited.
	Started() (bool, error)
	// KillOldAgent kills the agent that ran before Reload, if it is still running.
	KillOldAgent()
	// Ready returns an error unless the cluster reports the node as ready with the given version.
	Ready(ctx context.Context, version string) error
}

const (
	pollInterval = 200 * time.Millisecond
	// startTimeout limits how long a new agent may take to serve. The leader replaces the Pods of a
	// node after 30 seconds without an agent, so the old build must be back before then.
	startTimeout = 20 * time.Second
	// readyTimeout limits how long the node may take to be ready for stableTime.
	readyTimeout = 90 * time.Second
	stableTime   = 15 * time.Second
	probeTimeout = 5 * time.Second
	// stopTimeout is how long an agent that is being reverted may take to exit.
	stopTimeout   = 3 * time.Second
	dpkgTimeout   = 10 * time.Minute
	retryInterval = 5 * time.Second
	// maxRepairs limits the attempts to restore the package, after the old program has been restored.
	maxRepairs = 3
)

// A Supervisor installs a staged build or returns to the previous one.
type Supervisor struct {
	System System
	Dir    string
	// Service returns the agent that uses the given paths.
	Service func(dataDir, shimDir, socket string) Service
	Logger  *slog.Logger
}

// A supervision is one run of a Supervisor.
type supervision struct {
	*Supervisor
	*job
	dir     jobDir
	service Service
	lock    *os.File // dpkg's lock, or nil
}

// Run carries out the job in the directory, if it is not finished. If Run is interrupted, the next
// call reverts the installation.
func (s *Supervisor) Run(ctx context.Context) error {
	j, err := jobDir(s.Dir).read()
	if err != nil {
		return err
	}
	r := &supervision{Supervisor: s, job: j, dir: jobDir(s.Dir), service: s.Service(j.DataDir, j.ShimDir, j.Socket)}
	defer func() { r.lock.Close() }()
	switch j.State {
	case stateInstallRequested:
		if !r.begin(ctx, stateInstalling) {
			return r.withdraw()
		}
		err = r.install(ctx)
	case stateRevertRequested:
		if !r.begin(ctx, stateReverting) {
			return nil
		}
		r.revert(ctx)
	case stateInstalling:
		err = errors.New("the host or the supervisor was restarted during the installation")
	case stateReverting:
		r.revert(ctx)
	default:
		return nil
	}
	if err != nil && ctx.Err() == nil {
		r.rollBack(ctx, err)
	}
	for r.State = stateFinished; ctx.Err() == nil; sleep(ctx, retryInterval) {
		if err = r.dir.write(r.job); err == nil {
			r.Logger.Info("finished", "failure", r.Failure)
			return nil
		}
		r.Logger.Error("cannot record the outcome; retrying", "err", err)
	}
	return ctx.Err()
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// begin takes dpkg's lock and records the new state. It returns false if the request expires first.
func (r *supervision) begin(ctx context.Context, state string) bool {
	next := *r.job
	next.State = state
	var err error
	for ; ctx.Err() == nil && r.Requested.within(requestLifetime, r.System.Now()); sleep(ctx, time.Second) {
		if err = r.tryLock(); err == nil {
			if err = r.dir.write(&next); err == nil {
				r.State = state
				return true
			}
		}
	}
	r.Logger.Warn("the request has expired; nothing was changed", "err", err)
	return false
}

// withdraw makes an installation that never began available for another request. It must not do so
// after the agent has stopped to report the job as busy, because the agent may then use the
// directories.
func (r *supervision) withdraw() error {
	if !r.busy(r.System.Now()) {
		return nil
	}
	return os.Rename(r.Dir, filepath.Join(filepath.Dir(r.Dir), "staged"))
}

func (r *supervision) tryLock() (err error) {
	if r.Type == TypeDeb && r.lock == nil {
		r.lock, err = r.System.lockDpkg()
	}
	return err
}

// switchTo installs the files of "next" or "previous".
func (r *supervision) switchTo(ctx context.Context, build string) error {
	ctx, cancel := context.WithTimeout(ctx, dpkgTimeout)
	defer cancel()
	if r.Type == TypeDeb {
		for r.tryLock() != nil && ctx.Err() == nil {
			sleep(ctx, time.Second)
		}
		if err := r.tryLock(); err != nil {
			return err
		}
		return r.System.installDeb(ctx, r.dir.join(build+".deb"))
	}
	if err := switchFiles(r.job, r.dir.join(build)); err != nil {
		return err
	}
	_, err := r.System.Run(ctx, nil, "systemctl", "daemon-reload")
	return err
}

func (r *supervision) install(ctx context.Context) error {
	r.Logger.Info("installing", "from", r.From, "to", r.To.Version)
	if err := r.switchTo(ctx, "next"); err != nil {
		return err
	}
	if err := r.service.Reload(); err != nil {
		return err
	}
	if err := r.awaitStart(ctx, startTimeout); err != nil {
		return err
	}
	var since time.Time
	problem := errors.New("it did not stay ready")
	for start := time.Now(); time.Since(start) < readyTimeout && ctx.Err() == nil; sleep(ctx, pollInterval) {
		if _, err := r.service.Started(); err != nil {
			return err
		}
		probe, cancel := context.WithTimeout(ctx, probeTimeout)
		err := r.service.Ready(probe, r.To.Version)
		cancel()
		switch {
		case err != nil:
			since = time.Time{}
			problem = err
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= stableTime:
			return nil
		}
	}
	return fmt.Errorf("the node was not ready after %s: %w", readyTimeout, problem)
}

// awaitStart waits until the agent serves. It kills the old agent if that takes longer than grace to
// exit.
func (r *supervision) awaitStart(ctx context.Context, grace time.Duration) error {
	for start := time.Now(); time.Since(start) < startTimeout && ctx.Err() == nil; sleep(ctx, pollInterval) {
		if started, err := r.service.Started(); started || err != nil {
			return err
		}
		if time.Since(start) > grace {
			r.service.KillOldAgent()
		}
	}
	return fmt.Errorf("the agent did not start within %s", startTimeout)
}

func (r *supervision) rollBack(ctx context.Context, cause error) {
	r.Logger.Error("the installation failed; returning to the previous build", "err", cause)
	r.State = stateReverting
	r.Failure = fmt.Sprintf("%s failed, so the node returned to %s: %v", r.To.Version, r.From, cause)
	if err := r.dir.write(r.job); err != nil { // the stored state leads to the same steps
		r.Logger.Warn("cannot record the failure", "err", err)
	}
	r.revert(ctx)
}

// revert restores and starts the old program first, which needs neither dpkg nor disk space. The
// other files follow.
func (r *supervision) revert(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, retryInterval) {
		err := place(r.dir.program(), r.Program)
		if err == nil {
			err = errors.Join(r.restart(ctx), atomicfile.SyncDir(filepath.Dir(r.Program)))
		}
		if err == nil {
			break
		}
		r.Logger.Error("cannot start the previous build; retrying", "err", err)
	}
	var err error
	for range maxRepairs {
		if err = r.switchTo(ctx, "previous"); err == nil || ctx.Err() != nil {
			return
		}
		sleep(ctx, retryInterval)
	}
	if r.Failure != "" {
		r.Failure += "; "
	}
	r.Failure += fmt.Sprintf("%s is running, but its other files were not restored, so install it again: %v", r.From, err)
}

// restart reloads the service, which keeps the containers' output open. If the new build has broken
// the shim, it restarts the service instead.
func (r *supervision) restart(ctx context.Context) error {
	err := r.service.Reload()
	if err != nil && r.awaitService(ctx) == nil { // it may have started with the new program
		err = r.service.Reload()
	}
	if err == nil {
		err = r.awaitStart(ctx, stopTimeout)
	}
	if err == nil {
		return nil
	}
	r.Logger.Warn("cannot reload the service; restarting it", "err", err)
	_, err = r.System.Run(ctx, nil, "systemctl", "restart", serviceUnit)
	return err
}

// awaitService starts the service, or waits for the start that is in progress, as after a boot.
func (r *supervision) awaitService(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	_, err := r.System.Run(ctx, nil, "systemctl", "start", serviceUnit)
	return err
}
