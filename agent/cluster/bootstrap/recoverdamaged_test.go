package bootstrap

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus/consensustest/power"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func removeAll(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

// overwrite destroys the beginning of the files in dir that match a pattern.
func overwrite(t *testing.T, dir, pattern string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, pattern))
	if len(paths) == 0 {
		t.Fatalf("no file matches %s", pattern)
	}
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		copy(data, strings.Repeat("damaged ", 2048))
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRecoverFromDamagedFiles(t *testing.T) {
	t.Parallel()
	intact := voterDir(t)
	for name, tt := range map[string]struct {
		damage   func(t *testing.T, dir string)
		wantKept bool
	}{
		"segment":          {func(t *testing.T, dir string) { overwrite(t, dir, "raft/log/*.wal") }, true},
		"metadata":         {func(t *testing.T, dir string) { overwrite(t, dir, "raft/log/wal-meta.db") }, true},
		"no log directory": {func(t *testing.T, dir string) { removeAll(t, dir, "raft/log") }, true},
		"no Raft files":    {func(t *testing.T, dir string) { removeAll(t, dir, "raft") }, false},
		"metadata and second copy": {func(t *testing.T, dir string) {
			overwrite(t, dir, "raft/log/wal-meta.db")
			overwrite(t, dir, StateCopyFile)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := copySynced(intact, dir); err != nil {
				t.Fatal(err)
			}
			tt.damage(t, dir)

			for _, yes := range []bool{false, true} {
				var out strings.Builder
				if err := Recover(t.Context(), Recovery{DataDir: dir, Yes: yes, Out: &out, Logger: slog.New(slog.DiscardHandler)}); err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(out.String(), "The Raft log is damaged") || !strings.Contains(out.String(), "Tokens that were revoked") {
					t.Errorf("the report lacks the damage or the warning:\n%s", &out)
				}
				if kept, _ := filepath.Glob(filepath.Join(dir, "raft.damaged-*")); (len(kept) == 1) != (yes && tt.wantKept) {
					t.Errorf("with Yes: %v, the damaged files are in %v", yes, kept)
				}
			}
			if generation, err := logGeneration(dir); generation != 1 || err != nil {
				t.Errorf("got generation %d, %v, want 1", generation, err)
			}
		})
	}
}

func TestRecoverQueriesVotersThatSalvagedStateLacks(t *testing.T) {
	t.Parallel()
	dir := voterDir(t)
	removeAll(t, dir, "raft")

	closed, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := netip.MustParseAddrPort(closed.Addr().String())
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}

	id, err := identity.Load(filepath.Join(dir, "identity"))
	if err != nil {
		t.Fatal(err)
	}
	if err := id.SetPeers([]identity.Peer{{Name: "n2", Addr: addr}}); err != nil {
		t.Fatal(err)
	}

	var out strings.Builder
	if err := Recover(t.Context(), Recovery{DataDir: dir, Out: &out, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "n2 is unreachable") {
		t.Errorf("the recovery has not queried n2:\n%s", &out)
	}
}

func TestRecoverWithoutAnyStateChangesNothing(t *testing.T) {
	t.Parallel()
	dir := voterDir(t)
	overwrite(t, dir, "raft/log/*.wal")
	overwrite(t, dir, StateCopyFile)

	if usage, ok := errors.AsType[*UsageError](runRecover(dir)); !ok || !strings.Contains(usage.Hint, "adopt the volumes") {
		t.Errorf("got %v, want the advice to adopt the volumes", usage)
	}
	if dirs, _ := filepath.Glob(filepath.Join(dir, "raft*")); len(dirs) != 1 {
		t.Errorf("got the directories %v, want only the damaged one", dirs)
	}
}

func TestRecoverFromDamagedFilesSurvivesPowerCut(t *testing.T) {
	t.Parallel()
	if isLong := testtier.Size(false, false, true); !isLong {
		t.Skip("needs the build tag long")
	}
	damaged := voterDir(t)
	overwrite(t, damaged, "raft/log/*.wal")

	_, failures, err := power.Survives(powerLife(t, nil, powerFrom+"="+damaged), 1, func(dir, acked string) error {
		if !strings.Contains(acked, "ready") {
			return nil
		}
		if !strings.Contains(acked, "re-formed") {
			if err := runRecover(dir); err != nil {
				return err
			}
		}

		if kept, _ := filepath.Glob(filepath.Join(dir, "raft.damaged-*", "log", "*.wal")); len(kept) == 0 {
			return errors.New("the damaged segment was not kept")
		}
		_, err := logGeneration(dir)
		return err
	})
	if err := errors.Join(append(failures, err)...); err != nil {
		t.Error(err)
	}
}
