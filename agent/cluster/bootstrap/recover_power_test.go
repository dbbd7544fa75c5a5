package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/consensustest/power"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
)

// powerFrom is an environment variable that names a data directory for the test binary to copy and
// re-form.
const powerFrom = "SKEIN_POWER_FROM"

func recoverWork(dir string, acked io.Writer) error {
	if err := copySynced(os.Getenv(powerFrom), dir); err != nil {
		return err
	}
	fmt.Fprintln(acked, "ready")
	if err := runRecover(dir); err != nil {
		return err
	}
	fmt.Fprintln(acked, "re-formed")
	return nil
}

func runRecover(dir string) error {
	return Recover(context.Background(), Recovery{DataDir: dir, Yes: true, Out: io.Discard, Logger: slog.New(slog.DiscardHandler)})
}

// copySynced copies a directory and syncs the copy to disk.
func copySynced(from, to string) error {
	return filepath.WalkDir(from, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		next := filepath.Join(to, rel)
		if d.IsDir() {
			if err := os.MkdirAll(next, 0o700); err != nil {
				return err
			}
			return consensus.SyncDirs(next, filepath.Dir(next))
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		f, err := os.OpenFile(next, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = f.Write(text)
		return errors.Join(err, f.Sync(), f.Close(), consensus.SyncDirs(filepath.Dir(next)))
	})
}

// reformCheck verifies three things: dir holds a complete log (the old or the new one), the log is
// the new one if the recovery was acknowledged, and a second recovery succeeds.
func reformCheck(dir, acked string) error {
	before, err := logGeneration(dir)
	if err != nil {
		return err
	}
	switch done := strings.Contains(acked, "re-formed"); {
	case before > 1:
		return fmt.Errorf("got generation %d, want 0 or 1", before)
	case done && before != 1:
		return errors.New("recovery was acknowledged, but the log is still in the old generation")
	}
	if err := runRecover(dir); err != nil {
		return fmt.Errorf("retry: %w", err)
	}
	switch after, err := logGeneration(dir); {
	case err != nil:
		return fmt.Errorf("after retry: %w", err)
	case after != before+1:
		return fmt.Errorf("retry went from generation %d to %d, want an increase of 1", before, after)
	}
	return nil
}

// logGeneration finishes an interrupted recovery, as a starting agent does, and returns the
// generation of the log. It fails if any initial object is missing.
func logGeneration(dir string) (epoch uint64, err error) {
	id, err := identity.Load(filepath.Join(dir, "identity"))
	if err != nil {
		return 0, err
	}
	if err := FinishReform(dir, id); err != nil {
		return 0, err
	}
	generation, err := id.LoadGeneration(filepath.Join(dir, RaftDir, GenerationFile))
	if err != nil {
		return 0, err
	}
	stores, err := consensus.OpenStores(filepath.Join(dir, RaftDir), slog.New(slog.DiscardHandler))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, stores.Close()) }()
	logCopy, err := consensus.ReadCopy(stores)
	if err != nil {
		return 0, err
	}
	for _, key := range []state.Key{
		{Kind: object.KindAuthority, Name: object.AuthorityName},
		{Kind: object.KindKeyring, Name: object.KeyringName},
		{Kind: object.KindNamespace, Name: object.DefaultNamespace},
		{Kind: object.KindNode, Name: "n1"},
	} {
		if _, exists := logCopy.Store.Get(key); !exists {
			return 0, fmt.Errorf("%s is missing from the log of generation %d", key, generation.Number)
		}
	}
	return generation.Number, nil
}

// voterDir creates the data directory of a single-node cluster.
func voterDir(t *testing.T) string {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	e := Enrollment{DataDir: t.TempDir(), Name: "n1", Advertise: netip.MustParseAddrPort("192.0.2.1:7373"), Now: time.Now}
	id, err := e.create()
	if err != nil {
		t.Fatal(err)
	}
	stores, err := consensus.OpenStores(filepath.Join(e.DataDir, RaftDir), log)
	if err != nil {
		t.Fatal(err)
	}
	socket, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	raft, err := consensus.Open(consensus.Config{
		Name: "n1", Log: stores.Log, Stable: stores.Stable, Snapshots: stores.Snapshots, Logger: log, Bootstrap: true,
		Transport: consensus.NewTransport(consensus.TransportConfig{Name: "n1", Listener: socket, Logger: log}),
	})
	if err != nil {
		t.Fatal(err)
	}
	seed := Seed{
		DataDir: e.DataDir, Identity: id, Format: compat.Format, Raft: raft, Now: time.Now,
		Node: func(uid string, now time.Time) *corev1.Node {
			return &corev1.Node{
				TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: object.KindNode},
				ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: types.UID(uid), CreationTimestamp: metav1.Time{Time: now}},
			}
		},
	}
	copier, err := consensus.NewStateCopier(raft, filepath.Join(e.DataDir, StateCopyFile), 0)
	if err != nil {
		t.Fatal(err)
	}
	seeded := make(chan error, 1)
	raft.Lead(func(ctx context.Context, _ uint64) error {
		_, err := seed.write(ctx)
		seeded <- err
		<-ctx.Done()
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- raft.Run(ctx) }()
	select {
	case err = <-seeded:
	case <-time.After(20 * time.Second):
		err = errors.New("no leader was elected")
	}
	stopped, stop := context.WithCancel(ctx)
	stop()
	err = errors.Join(err, copier.Run(stopped)) // it writes the copy once
	cancel()
	if err = errors.Join(err, <-done, stores.Close()); err != nil {
		t.Fatal(err)
	}
	return e.DataDir
}

func TestRecoverSurvivesPowerCut(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	from := powerFrom + "=" + voterDir(t)
	var checked atomic.Int64
	_, failures, err := power.Survives(powerLife(t, nil, from), 2, func(dir, acked string) error {
		if !strings.Contains(acked, "ready") {
			return nil
		}
		checked.Add(1)
		return reformCheck(dir, acked)
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range failures {
		t.Error(err)
	}
	if checked.Load() < 4*20 {
		t.Errorf("checked %d disk states, want at least 80", checked.Load())
	}
	t.Logf("checked %d disk states", checked.Load())
	// Verify that the check detects missing syncs.
	if !powerLossDetected(t, powerLife(t, func(path string) bool { return strings.Contains(path, ".wal") || path == "." }, from), reformCheck) {
		t.Error("missing syncs of the new log were not detected")
	}
}
