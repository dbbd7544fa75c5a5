package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	versionTimeout   = 10 * time.Second
	answerTimeout    = 2 * time.Second
	peerPollInterval = 250 * time.Millisecond
)

// refuseOld is compat.Check with an error that keeps the agent from being restarted.
func refuseOld(program compat.Program, name string, format uint32) error {
	if tooOld, ok := errors.AsType[*compat.TooOldError](compat.Check(program, name, format)); ok {
		return &UsageError{Text: tooOld.Error(), Hint: tooOld.Hint()}
	}
	return nil
}

// CheckRunningAgent returns a UsageError if this host runs an agent that this build cannot take over from.
func CheckRunningAgent(shimDir string) error {
	pid, running := runningAgent(shim.Dir(shimDir))
	if !running {
		return nil
	}
	return checkProcess(compat.Node, "the running agent", pid)
}

// CheckMirrorProcess returns a UsageError if this build cannot work with a mirror process. pid is 0 if
// there is none.
func CheckMirrorProcess(pid int) error {
	if pid == 0 {
		return nil
	}
	return checkProcess(compat.Helper, "the running mirror process", pid)
}

var formatInVersion = regexp.MustCompile(`, format (\d+)\)`)

// checkProcess runs "skeind version" with the program of a process, which may have been replaced on disk.
// It accepts a process that it cannot inspect, such as one that has just exited.
func checkProcess(program compat.Program, name string, pid int) error {
	ctx, cancel := context.WithTimeout(context.Background(), versionTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, fmt.Sprintf("/proc/%d/exe", pid), "version").Output()

	const exitUsage = 2
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitUsage {
		return refuseOld(program, name, firstFormat) // the first release lacks the command
	}
	match := formatInVersion.FindSubmatch(out)
	if match == nil {
		return nil
	}
	format, err := strconv.ParseUint(string(match[1]), 10, 32)
	if err != nil {
		return fmt.Errorf("read the format of %s: %w", name, err)
	}
	return refuseOld(program, name, uint32(format))
}

// AwaitPeers returns once no other node that is running can be from a release before the previous one. It
// returns a UsageError if one is. In a cluster with a recent format it returns at once, because older
// builds refuse to run there.
func (f *Format) AwaitPeers(ctx context.Context) error {
	return f.awaitPeers(ctx, f.Replica.Store())
}

// WatchPeers repeats AwaitPeers until the cluster has a recent format, because a node that was down may
// start with its old build.
func (f *Format) WatchPeers(ctx context.Context) error {
	for f.in(f.Replica.Store()) < compat.PreviousFormat {
		if err := f.AwaitPeers(ctx); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(peerPollInterval):
		}
	}
	return nil
}

func (f *Format) awaitPeers(ctx context.Context, store *state.Store) error {
	for f.in(store) < compat.PreviousFormat {
		known, err := f.checkPeers(ctx, store)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if known || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(peerPollInterval):
		}
	}
	return nil
}

// checkPeers reports whether gossip has the format of every node that answers.
func (f *Format) checkPeers(ctx context.Context, store *state.Store) (known bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)

	var unknown atomic.Bool
	for _, row := range store.List(object.KindNode, "", "") {
		name := row.Key.Name
		if name == f.Name {
			continue
		}
		group.Go(func() error {
			if format, alive := f.SupportedBy(name); alive && format != 0 {
				return refuseOld(compat.Node, "node "+name, format)
			}
			if f.Answers(ctx, name) {
				unknown.Store(true)
			}
			return nil
		})
	}
	err := group.Wait()
	return !unknown.Load(), err
}
