package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const releasedFixtures = "../../agenttest/testdata/released"

// releasedStore returns the objects that a release has stored.
func releasedStore(t *testing.T, archive string) *state.Store {
	t.Helper()
	root := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "tar", "--zstd", "-xf", archive, "-C", root).CombinedOutput(); err != nil {
		t.Fatalf("unpack %s: %v\n%s", archive, err, out)
	}
	stores, err := consensus.OpenStores(filepath.Join(root, "n1", RaftDir), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer stores.Close()

	stored, err := consensus.ReadCopy(stores)
	if err != nil {
		t.Fatal(err)
	}
	return stored.Store
}

func bodies(store *state.Store) map[state.Key]string {
	all := map[state.Key]string{}
	for _, row := range store.List(state.AllKinds, "", "") {
		all[row.Key] = string(row.Body)
	}
	return all
}

var errPowerCut = errors.New("power cut")

// commitUpTo returns a function that applies the given number of transactions, and then fails.
func commitUpTo(store *state.Store, limit int) func(*logv1.Txn) error {
	return func(txn *logv1.Txn) error {
		if limit == 0 {
			return errPowerCut
		}
		limit--
		return store.Apply(store.Index()+1, txn)
	}
}

const noLimit = -1

func TestMigrationOfEachReleaseResumesAfterEachTransaction(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(releasedFixtures + "/*/data.tar.zst")
	if err != nil || len(archives) == 0 {
		t.Fatalf("found no fixtures: %v", err)
	}

	for _, archive := range archives {
		t.Run(filepath.Base(filepath.Dir(archive)), func(t *testing.T) {
			t.Parallel()
			whole := releasedStore(t, archive)
			original := bodies(whole)
			if _, err := migrateStore(whole, commitUpTo(whole, noLimit)); err != nil {
				t.Fatal(err)
			}

			for limit := 0; ; limit++ {
				store := releasedStore(t, archive)
				_, err := migrateStore(store, commitUpTo(store, limit))
				if err == nil {
					return
				}
				if !errors.Is(err, errPowerCut) {
					t.Fatal(err)
				}

				format, _, _ := clusterFormat(store)
				if format < compat.PreviousFormat && !cmp.Equal(original, bodies(store)) {
					t.Errorf("after %d transactions, an old build could open converted objects", limit)
				}
				if _, err := migrateStore(store, commitUpTo(store, noLimit)); err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(bodies(whole), bodies(store)); diff != "" {
					t.Errorf("cut after %d transactions (-uninterrupted +resumed):\n%s", limit, diff)
				}
			}
		})
	}
}

// The previous release must still open its data, for a rollback.
func TestMigrationKeepsThePreviousFormat(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"cf32de1", "1640d22f"} {
		store := releasedStore(t, filepath.Join(releasedFixtures, release, "data.tar.zst"))
		if _, err := migrateStore(store, commitUpTo(store, noLimit)); err != nil {
			t.Fatal(err)
		}

		format, ring, err := clusterFormat(store)
		if err != nil || format != compat.PreviousFormat || ring.Annotations[migratingAnnotation] != "" {
			t.Errorf("%s: got the annotations %v and %v, want format %d", release, ring.Annotations, err, compat.PreviousFormat)
		}
	}
}

func TestDamagedStoreIsLeftUntouched(t *testing.T) {
	t.Parallel()
	store := releasedStore(t, filepath.Join(releasedFixtures, "c7227f7", "data.tar.zst"))
	damaged := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{
		Name: "zzz", UID: "u", Annotations: map[string]string{"skein.dev/volume-copies": "[{"},
	}}
	op, err := object.Put(damaged, 0)
	if err := errors.Join(err, store.Apply(store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}})); err != nil {
		t.Fatal(err)
	}
	index := store.Index()

	_, err = migrateStore(store, commitUpTo(store, noLimit))

	if _, ok := errors.AsType[*UsageError](err); !ok || !strings.Contains(err.Error(), "zzz") || store.Index() != index {
		t.Errorf("got %v and %d commits, want a UsageError that names the volume, and none", err, store.Index()-index)
	}
}

func TestPeersAreCheckedBeforeAMigration(t *testing.T) {
	t.Parallel()
	store := releasedStore(t, filepath.Join(releasedFixtures, "c7227f7", "data.tar.zst"))
	for name, tt := range map[string]struct {
		format         uint32
		alive, answers bool
		known, refused bool
	}{
		"down":              {known: true},
		"not yet in gossip": {answers: true},
		"previous release":  {format: compat.PreviousFormat, alive: true, answers: true, known: true},
		"older release":     {format: compat.PreviousFormat - 1, alive: true, answers: true, known: true, refused: true},
	} {
		f := &Format{
			Name:        "n1",
			SupportedBy: func(string) (uint32, bool) { return tt.format, tt.alive },
			Answers:     func(context.Context, string) bool { return tt.answers },
		}
		known, err := f.checkPeers(t.Context(), store)
		if _, refused := errors.AsType[*UsageError](err); known != tt.known || refused != tt.refused {
			t.Errorf("%s: got %t, %v", name, known, err)
		}
	}
}

// The shell is the program of the process, so "version" is the name of a script in the working directory.
func TestRunningProcessIsChecked(t *testing.T) {
	t.Chdir(t.TempDir())
	process := exec.CommandContext(t.Context(), "sh", "-c", "read line")
	input, err := process.StdinPipe()
	if err := errors.Join(err, process.Start()); err != nil {
		t.Fatal(err)
	}
	defer process.Wait()
	defer input.Close()

	version := func(format int) string {
		return fmt.Sprintf("echo 'skeind v1 (go1.26, linux/amd64, format %d)'", format)
	}
	for script, want := range map[string]bool{
		version(compat.PreviousFormat - 1): true,
		version(compat.PreviousFormat):     false,
		"exit 2":                           true, // no such command
		"exit 1":                           false,
	} {
		if err := os.WriteFile("version", []byte(script), 0o600); err != nil {
			t.Fatal(err)
		}
		err := CheckMirrorProcess(process.Process.Pid)
		if _, refused := errors.AsType[*UsageError](err); refused != want {
			t.Errorf("%s: got %v, want a refusal: %t", script, err, want)
		}
	}
}
