package pathmoves_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestPathsMoveIntoVolumesAndBack(t *testing.T) {
	w := newWorld(t)

	w.check(w.move(false, "data"))
	w.wantMounts("dir-data:", "dir-data:in", "./app.conf", "n1")
	w.wantFile("data/order", "")
	w.wantFile(w.stored().Status.Volumes[0].Aside+"/order", "first")
	w.wantFile(w.disk.dir("dir-data")+"/order", "first")

	w.check(w.move(false, "."))
	w.wantMounts("dir-data:", "dir-data:in", "file-app-conf:app.conf")
	w.wantFile(w.disk.dir("file-app-conf")+"/app.conf", "setting")

	w.write(w.disk.dir("dir-data")+"/order", "second")
	w.write("app.conf", "checked out again")
	w.check(w.move(true, "."))
	w.wantMounts("./data", "./data/in", "./app.conf", "n1")
	w.wantFile("data/order", "second")
	w.wantFile("app.conf", "setting")

	replaced, _ := filepath.Glob(w.dir + "/app.conf.replaced-*/app.conf")
	if len(replaced) != 1 {
		t.Fatalf("got the replaced files %q, want one", replaced)
	}
	w.wantFile(replaced[0], "checked out again")
	if info, err := os.Stat(w.path("data")); err != nil || info.Mode().Perm() != 0o750 {
		t.Errorf("./data has lost its mode: %v, %v", info, err)
	}
	if left, _ := filepath.Glob(w.dir + "/*/.*.tmp"); len(left) > 0 {
		t.Errorf("left %q", left)
	}
}

// The manifest must keep managing the mounts, or it could not remove one.
func TestApplyRemovesAConvertedMount(t *testing.T) {
	w := newWorld(t)
	w.MustApply(w.deployment("shop", "web", "app.conf:ro", "data/in"))
	w.check(w.move(false, "data/in"))
	w.wantMounts("./app.conf", "dir-data-in:", "n1")

	w.MustApply(w.deployment("shop", "web", "app.conf:ro"))
	w.wantMounts("./app.conf", "n1")
}

func TestPodsStopOnlyForTheLastChanges(t *testing.T) {
	w := newWorld(t)
	pod := w.runningPod()
	w.Put(pod)
	copiedAhead := false
	w.disk.onCatchUp = func(_ context.Context, dir string) error {
		row, _ := w.Consensus.Store().Get(object.KeyOf(pod))
		meta, err := object.Meta(row)
		_, copyErr := os.Stat(dir + "/order")
		copiedAhead = meta.GetDeletionTimestamp() == nil && len(w.stored().Status.Move.Stopped()) == 0
		return errors.Join(err, copyErr, os.WriteFile(w.path("data/in/new"), []byte("during the copy"), 0o600))
	}
	done := make(chan error)
	go func() { done <- w.move(false, "data") }()

	watch := w.Consensus.Store().Changed(state.Selector{Kind: object.KindPod})
	defer watch.Close()
	row, _ := w.Consensus.Store().Get(object.KeyOf(pod))
	for meta, _ := object.Meta(row); meta.GetDeletionTimestamp() == nil; meta, _ = object.Meta(row) {
		<-watch.C()
		row, _ = w.Consensus.Store().Get(object.KeyOf(pod))
	}

	time.Sleep(50 * time.Millisecond) // for a copy that does not wait
	w.write("data/order", "at the shutdown")
	_, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Remove(row, time.Now())}})
	w.check(err, <-done)
	w.wantFile(w.disk.dir("dir-data")+"/order", "at the shutdown")
	w.wantFile(w.disk.dir("dir-data")+"/in/new", "during the copy")
	if !copiedAhead {
		t.Error("the Pod was stopped before the first copy was complete")
	}
}

func TestFailureBeforeTheStopLeavesThePodsAlone(t *testing.T) {
	w := newWorld(t)
	pod := w.runningPod()
	w.Put(pod)
	w.disk.onCatchUp = func(_ context.Context, dir string) error {
		if _, err := os.Stat(dir + "/order"); os.IsNotExist(err) {
			return nil // the copy of app.conf waits for that of data
		}
		return errors.New("no space left on device")
	}

	w.wantError(w.move(false, "."), "no space left on device")
	row, _ := w.Consensus.Store().Get(object.KeyOf(pod))
	if meta, err := object.Meta(row); err != nil || meta.GetDeletionTimestamp() != nil {
		t.Errorf("the Pod was deleted: %v", err)
	}
	if entries, _ := os.ReadDir(w.dir); len(entries) != 2 {
		t.Errorf("the directory has %v", entries)
	}
}

func TestNextLeaderLetsThePodsRunWhileItCopiesAgain(t *testing.T) {
	w := newWorld(t)
	pod := w.runningPod()
	w.Put(pod)
	var phases []inplace.Phase
	w.disk.onCatchUp = func(context.Context, string) error {
		phases = append(phases, w.stored().Status.Move.Phase)
		return nil
	}
	watch := w.Consensus.Store().Changed(state.Selector{Kind: object.KindProjectPlacement})
	defer watch.Close()
	done := make(chan error)
	go func() { done <- w.move(false, "data") }()
	for move := w.stored().Status.Move; move == nil || move.Phase != inplace.Stopping; move = w.stored().Status.Move {
		<-watch.C()
	}

	w.stopLeader()
	row, _ := w.Consensus.Store().Get(object.KeyOf(pod))
	_, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Remove(row, time.Now())}})
	w.startLeader()
	w.check(err, <-done)
	w.wantFile(w.disk.dir("dir-data")+"/order", "first")
	if !slices.Equal(phases, []inplace.Phase{inplace.Syncing, inplace.Syncing}) {
		t.Errorf("the files were copied in the phases %q, want Syncing for each leader", phases)
	}
}

func TestDirectoryThatIsReplacedDuringTheCopyStaysInPlace(t *testing.T) {
	w := newWorld(t)
	w.disk.onCatchUp = func(context.Context, string) error {
		return errors.Join(os.Rename(w.path("data"), w.path("old")), os.Mkdir(w.path("data"), 0o755), os.WriteFile(w.path("data/order"), []byte("new"), 0o600))
	}

	w.wantError(w.move(false, "data"), "was replaced")
	w.wantFile("data/order", "new")
}

func TestRenamedFilesAreHiddenFromGit(t *testing.T) {
	w := newWorld(t)
	w.write(".gitignore", "/data\n/app.conf\n")
	w.check(w.move(false, "."))
	w.write("app.conf", "checked out again")
	w.check(w.move(true, "."))

	cmd := exec.CommandContext(t.Context(), "sh", "-c", "git init -q && git status --porcelain --untracked-files=all")
	cmd.Dir = w.dir
	if out, err := cmd.Output(); string(out) != "?? .gitignore\n" {
		t.Errorf("git would add:\n%s%v", out, err)
	}
}

func TestNextLeaderContinuesAMove(t *testing.T) {
	w := newWorld(t)
	first := w.interruptCopy()

	w.wantFile("data/order", "")
	w.wantError(w.move(false, "app.conf"), "is running")
	if plan := w.plan(false, "data"); len(plan.GetPaths()) > 0 {
		t.Errorf("the running move has the plan %v, so the user would be asked again", plan)
	}

	w.startLeader()
	w.check(<-first)
	w.wantMounts("dir-data:", "dir-data:in", "./app.conf", "n1")
	w.wantFile(w.disk.dir("dir-data")+"/order", "first")
}

func TestOnlyTheNewClaimStandsForAPath(t *testing.T) {
	w := newWorld(t)
	w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: "shop", Name: "dir-data", UID: "earlier", Annotations: map[string]string{release.AnnotationSource: "dir:data"},
	}})

	w.check(w.move(false, "data"))
	for claim, want := range map[string]string{"dir-data": "", "dir-data-2": "dir:data"} {
		row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "shop", Name: claim})
		meta, err := object.Meta(row)
		w.check(err)
		if got := meta.GetAnnotations()[release.AnnotationSource]; got != want {
			t.Errorf("the source of %s is %q, want %q", claim, got, want)
		}
	}
	if notes := strings.Join(w.stored().Status.Move.Notes, "\n"); !strings.Contains(notes, `"skein volume rm dir-data -n shop"`) {
		t.Errorf("no note about the earlier claim in %q", notes)
	}
}

func TestPlanChangesNothing(t *testing.T) {
	w := newWorld(t)
	w.MustApply(w.deployment("shop", "cache"))

	plan := w.plan(false, "data")
	if paths := plan.GetPaths(); len(paths) != 1 || paths[0].GetClaim() != "dir-data" || paths[0].GetBytes() == 0 {
		t.Errorf("got the paths %v, want ./data with its size", paths)
	}
	if !slices.Equal(plan.GetServices(), []string{"web"}) {
		t.Errorf("the plan stops %q, want only web", plan.GetServices())
	}
	if move := w.stored().Status.Move; move != nil {
		t.Errorf("stored the move %+v", move)
	}
}

func TestPathThatHasLostItsFilesIsNotConverted(t *testing.T) {
	w := newWorld(t)
	w.Server.PathMoves.Vanished = func(dir string) string { return dir + "/in" }

	w.wantError(w.move(false, "data"), "data/in on node n1 had files, and has vanished")
}

func TestMoveBackIsRefusedWithoutRoom(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))
	w.disk.used.Store(1 << 60)

	w.wantError(w.move(true, "data"), "the copy needs")
	if move := w.stored().Status.Move; move.Back {
		t.Errorf("stored the move %+v", move)
	}
}

func TestMoveBackNamesANodeThatIsNotInTheCluster(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))
	restored := w.stored()
	restored.Spec.Node = "old"
	w.Put(restored)

	w.wantError(w.move(true, "data"), "node old, which is not in this cluster")
}

func TestFailedMoveBackKeepsTheVolume(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))
	w.check(os.RemoveAll(w.disk.dir("dir-data")))

	w.wantError(w.move(true, "data"), "the move was canceled")
	w.wantMounts("dir-data:", "dir-data:in", "./app.conf", "n1")
	if left, _ := filepath.Glob(w.dir + "/*.replaced-*"); len(left) > 0 {
		t.Errorf("left %q", left)
	}
}

func TestNodeDeletesTheCopyOfAMoveThatEndedWithoutIt(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))
	w.disk.rotten.Store(true)
	w.wantError(w.move(true, "data"), "the move was canceled")

	aside := w.stored().Status.Move.Volumes[0].Aside
	partial := filepath.Dir(aside) + "/.data.tmp"
	w.check(os.MkdirAll(partial, 0o700))
	w.write(partial+"/order", "fir")

	stopped, stop := context.WithCancel(t.Context())
	stop()
	w.check(w.Server.PathMoves.RemoveLeftovers(stopped))
	w.wantFile(partial+"/order", "")
}

func TestHardLinksCountOnce(t *testing.T) {
	w := newWorld(t)
	w.write("data/large", strings.Repeat("x", 1<<20))
	for i := range 10 {
		w.check(os.Link(w.path("data/large"), w.path(fmt.Sprint("data/link", i))))
	}

	w.check(w.move(false, "data"))
	if got := w.stored().Status.Volumes[0].Bytes; got >= 2<<20 {
		t.Errorf("measured %d bytes for one file of 1 MiB", got)
	}
}

func TestDamagedFileDoesNotMoveBack(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))
	w.disk.rotten.Store(true)

	w.wantError(w.move(true, "data"), "has 1 damaged file")
	w.wantMounts("dir-data:", "dir-data:in", "./app.conf", "n1")
	w.wantFile("data/order", "")
}

func TestMoveEndsWhenItsNodeIsRemoved(t *testing.T) {
	w := newWorld(t)
	result := w.interruptCopy()
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: "n1"})
	_, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Remove(row, time.Now())}})
	w.check(err)

	w.startLeader()
	w.wantError(<-result, "node n1 was removed")
	if move := w.stored().Status.Move; len(move.Notes) != 1 || !strings.HasSuffix(move.Notes[0], move.Volumes[0].Aside) {
		t.Errorf("the notes %q do not name the renamed directory", move.Notes)
	}
}

func TestFailedCopyLeavesTheDataInPlace(t *testing.T) {
	w := newWorld(t)
	w.disk.setOnFill(func(context.Context) error { return errors.New("no space left on device") })

	w.wantError(w.move(false, "."), "no space left on device")
	w.wantMounts("./data", "./data/in", "./app.conf", "n1")
	w.wantFile("data/order", "first")
	w.wantFile("app.conf", "setting")
	if entries, _ := os.ReadDir(w.dir); len(entries) != 2 {
		t.Errorf("the directory has %v", entries)
	}
}

func TestMoveRefusesAWriterOnTheHost(t *testing.T) {
	w := newWorld(t)
	file, err := os.OpenFile(w.path("data/order"), os.O_WRONLY, 0)
	w.check(err)
	defer file.Close()

	w.wantError(w.move(false, "data"), "open for writing")
	w.wantFile("data/order", "first")
}

func TestMoveBackRefusesALinkInPlaceOfAFile(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "app.conf"))
	file := w.disk.dir("file-app-conf") + "/app.conf"
	w.check(os.Remove(file), os.Symlink(w.path("data/order"), file))

	w.wantError(w.move(true, "app.conf"), "no regular file")
	w.wantMounts("./data", "./data/in", "file-app-conf:app.conf", "n1")
	if _, err := os.Lstat(w.path("app.conf")); err == nil {
		t.Error("the link is on the host")
	}
}

func TestMoveRefusals(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		path, want string
		setup      func(*world)
	}{
		{"other", "does not mount", func(*world) {}},
		{"data/in", "which includes", func(*world) {}},
		{"data", "project blog also mounts", func(w *world) { w.MustApply(w.placement("blog", "data:ro")) }},
		{"data", "project blog mounts", func(w *world) {
			w.check(os.Symlink("shop/data/in", w.path("../alias")))
			w.MustApply(w.placement("blog", "../alias"))
		}},
		{"data", "does not exist", func(w *world) { w.check(os.RemoveAll(w.path("data"))) }},
		{"../skein", "the agent's data directory", func(w *world) {
			w.MustApply(w.placement("shop", "../skein") + "\n---\n" + w.deployment("shop", "web", "../skein"))
		}},
		{".", "contains the project's Compose file", func(w *world) {
			w.MustApply(w.placement("shop", ".") + "\n---\n" + w.deployment("shop", "web", "."))
		}},
		{"data", "a release or an undo", func(w *world) { w.PutTrial("shop", &release.Trial{}) }},
		{"data", "before its disk is 90% full", func(w *world) {
			w.Backend.Cfg.DiskUsage = func(string) (storage.DiskUsage, bool) { return storage.DiskUsage{Size: 100 << 30, Free: 8 << 30}, true }
		}},
		{"data", "runs an older version", func(w *world) { w.Backend.Cfg.Format = func() uint32 { return 16 } }},
		{"data", "from Docker has not finished", func(w *world) { w.link(dockerproject.InStarting) }},
		{"data", "to Docker has not finished", func(w *world) { w.link(dockerproject.OutWriting) }},
		{"data", "belongs to Docker", func(w *world) { w.link(dockerproject.Returned) }},
		{"app.conf", "would run on every node", func(w *world) {
			w.MustApply(strings.Replace(w.deployment("shop", "agent", "app.conf:ro"), "kind: Deployment", "kind: DaemonSet", 1))
		}},
	} {
		t.Run(tt.want, func(t *testing.T) {
			w := newWorld(t)
			tt.setup(w)
			w.wantError(w.move(false, tt.path), tt.want)
			if move := w.stored().Status.Move; move != nil {
				t.Errorf("stored the move %+v", move)
			}
		})
	}
}
