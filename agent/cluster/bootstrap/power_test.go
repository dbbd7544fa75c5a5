package bootstrap

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/consensustest/power"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// powerDir is an environment variable. If it is set, the test binary performs an agent's file
// operations in that directory instead of running the tests.
const powerDir = "SKEIN_POWER_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(powerDir); dir != "" {
		work := powerWork
		if os.Getenv(powerFrom) != "" {
			work = recoverWork
		}
		if err := work(dir, os.NewFile(3, "promises")); err != nil {
			panic(err)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

var powerPast = time.UnixMilli(1000) // incarnations count up from here

// powerWork creates a node key, increments the incarnation, saves a container's exit status and
// finally marks the node as removed. It prints each completed step to acked.
func powerWork(dir string, acked io.Writer) error {
	if err := consensus.SyncDirs(dir); err != nil {
		return err
	}
	key, err := identity.EnsureKey(filepath.Join(dir, "identity"), rand.Reader)
	if err != nil {
		return err
	}
	fmt.Fprintf(acked, "key %x\n", key)
	for range 3 {
		boot, err := NextIncarnation(dir, powerPast)
		if err != nil {
			return err
		}
		fmt.Fprintln(acked, "boot", boot)
		if err := atomicfile.Write(filepath.Join(dir, "exit"), fmt.Append(nil, boot)); err != nil {
			return err
		}
		fmt.Fprintln(acked, "exit", boot)
	}
	var removed *RemovedError
	if err := MarkRemoved(dir, "n1", "n2", slog.New(slog.DiscardHandler)); !errors.As(err, &removed) {
		return err
	}
	fmt.Fprintln(acked, "removed")
	return nil
}

// powerCheck verifies that every acknowledged step survived in dir.
func powerCheck(dir, acked string) error {
	var boot, exit, saved uint64
	for line := range strings.Lines(acked) {
		_, _ = fmt.Sscanf(line, "boot %d", &boot) // at most one of the two matches
		_, _ = fmt.Sscanf(line, "exit %d", &exit)
	}
	_, key, promised := strings.Cut(acked, "key ")
	key, _, _ = strings.Cut(key, "\n")
	got, err := identity.EnsureKey(filepath.Join(dir, "identity"), rand.Reader)
	if err != nil {
		return err
	}
	if promised && hex.EncodeToString(got) != key {
		return errors.New("the key changed")
	}
	raw, err := os.ReadFile(filepath.Join(dir, "exit"))
	if err != nil && (exit > 0 || !errors.Is(err, os.ErrNotExist)) {
		return err
	}
	if _, err := fmt.Sscan(string(raw), &saved); err == nil && len(raw) < 4 || saved < exit || saved > boot {
		return fmt.Errorf("got exit %q, want %d to %d", raw, exit, boot)
	}
	next, err := NextIncarnation(dir, powerPast)
	if err != nil {
		return err
	}
	if next <= boot || next > max(1002, boot+2) {
		return fmt.Errorf("got incarnation %d before the power cut and %d after it, want a slightly higher one", boot, next)
	}
	if strings.Contains(acked, "removed") && !Removed(dir) {
		return errors.New("the removal marker was lost")
	}
	return nil
}

func powerLife(t *testing.T, skip func(string) bool, env ...string) power.Workload {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	return power.Workload{Args: []string{program}, Env: append(append(os.Environ(), env...), powerDir+"="+dir), Root: dir, Skip: skip}
}

// powerLossDetected reports whether check detects the loss of unsynced data.
func powerLossDetected(t *testing.T, life power.Workload, check power.Check) bool {
	t.Helper()
	crash, err := power.Run(life)
	if err != nil {
		t.Fatal(err)
	}
	return len(crash.Verify(2, check)) > 0
}

func TestAgentFilesSurvivePowerCut(t *testing.T) {
	cuts, failures, err := power.Survives(powerLife(t, nil), 2, powerCheck)
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range failures {
		t.Error(err)
	}
	if len(cuts) < 30 {
		t.Errorf("got %d power cuts, want at least 30", len(cuts))
	}
	// Verify that the check detects missing syncs.
	for _, unsynced := range []string{".", "epoch", "exit", "identity", "key"} {
		if !powerLossDetected(t, powerLife(t, func(path string) bool {
			return path == unsynced || unsynced == "epoch" && path == ".epoch.new" ||
				path != "identity" && filepath.Dir(path) != "." && unsynced == "key" || unsynced == "exit" && strings.Contains(path, unsynced)
		}), powerCheck) {
			t.Errorf("missing sync of %s was not detected", unsynced)
		}
	}
}
