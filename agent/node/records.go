package node

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

// Bounds of what is written down of a Pod.
const (
	maxRuns      = 11        // of a container: one that runs, and ten that ended
	maxRunLines  = 10        // of its output
	maxRunOutput = 2 << 10   // bytes
	maxBecause   = 1 << 10   // bytes
	recordStays  = time.Hour // after its Pod is gone, where nobody saw it go
)

// unfinished ends the name of a record that an older build was writing.
const unfinished = ".new"

// records keep how the containers of each Pod came and went, on disk: whoever asks
// why may do so hours later, and of another agent than the one that saw it.
type records struct {
	dir string // empty: they are kept in memory alone
	log *slog.Logger

	mu   sync.Mutex
	open map[types.UID]*record
}

// A record is that of one Pod.
type record struct {
	of  *records
	uid types.UID

	mu      sync.Mutex
	kept    object.Record
	fetched map[string]object.Fetched // images that came for runs to be, by container
	because map[container.ID]string   // why runs are being stopped
	steps   map[container.ID][2]time.Duration
	changed bool
	gone    bool // it is written no more
}

func newRecords(dir string, log *slog.Logger) *records {
	return &records{dir: dir, log: log, open: map[types.UID]*record{}}
}

func (r *records) path(uid types.UID) string { return filepath.Join(r.dir, string(uid)+".json") }

// get opens the record of a Pod, an empty one if there is none.
func (r *records) get(uid types.UID) *record {
	r.mu.Lock()
	defer r.mu.Unlock()
	if one, there := r.open[uid]; there {
		return one
	}
	one := &record{
		of: r, uid: uid, fetched: map[string]object.Fetched{}, because: map[container.ID]string{}, steps: map[container.ID][2]time.Duration{},
	}
	if r.dir != "" {
		body, err := os.ReadFile(r.path(uid))
		if err == nil {
			err = json.Unmarshal(body, &one.kept)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.log.Warn("what is known of how the containers of a Pod ended cannot be read, and begins anew", "uid", string(uid), "err", err)
			one.kept = object.Record{}
		}
	}
	one.kept.Pod = string(uid)
	if one.kept.Runs == nil {
		one.kept.Runs = map[string][]object.Run{}
	}
	if one.kept.Next == nil {
		one.kept.Next = map[string]object.Next{}
	}
	r.open[uid] = one
	return one
}

// forget drops the record of a Pod that is gone.
func (r *records) forget(uid types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if one := r.open[uid]; one != nil {
		one.mu.Lock()
		defer one.mu.Unlock()
		one.gone = true
	}
	delete(r.open, uid)
	if r.dir == "" {
		return
	}
	for _, path := range []string{r.path(uid), r.path(uid) + unfinished, atomicfile.Aside(r.path(uid)), r.marker(uid)} {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.log.Warn("the record of a Pod that is gone stays", "uid", string(uid), "err", err)
		}
	}
}

// sweep drops the records of Pods that went while no agent looked.
func (r *records) sweep(assigned func(uid string) bool, now time.Time) {
	if r.dir == "" {
		return
	}
	files, err := os.ReadDir(r.dir)
	if err != nil {
		return // nothing was written down yet
	}
	for _, f := range files {
		uid, _, _ := strings.Cut(strings.TrimPrefix(f.Name(), "."), ".")
		if info, err := f.Info(); err == nil && !assigned(uid) && now.Sub(info.ModTime()) > recordStays {
			r.forget(types.UID(uid))
		}
	}
}

// mine tells whether a Pod is this node's.
func (n *Node) mine(uid string) bool {
	pod, err := n.pod(types.UID(uid))
	return pod != nil || err != nil
}

// PodRecord is what is written down of a Pod of this machine.
func (n *Node) PodRecord(uid string) ([]byte, error) {
	n.records.mu.Lock()
	r := n.records.open[types.UID(uid)] // who asks opens none: its Pod may be going
	n.records.mu.Unlock()
	if r == nil {
		return nil, container.ErrNotFound
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return json.Marshal(r.kept)
}

// sandboxed notes how long a Pod's namespaces took, the first time.
func (r *record) sandboxed(took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.kept.Sandbox == 0 && len(r.kept.Runs) == 0 {
		r.kept.Sandbox = max(1, took.Milliseconds())
	}
}

// pulled notes how an image came.
func (r *record) pulled(name string, took time.Duration, p *ImagePull) {
	f := object.Fetched{Took: took.Milliseconds()}
	if p != nil {
		f.Bytes, f.From = p.Fetched, p.From
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fetched[name] = f
}

// made notes how long the file system of a run took, and its start.
func (r *record) made(id container.ID, unpacked, created time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.steps[id] = [2]time.Duration{unpacked, created}
}

// blame notes why a run is about to be stopped.
func (r *record) blame(id container.ID, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.because[id] = container.Clip([]byte(why), maxBecause)
}

// keep writes down what has become of a Pod's containers since it was last called.
func (w *podWorker) keep(ctx context.Context, pod *corev1.Pod, have []container.Status, status *corev1.PodStatus) {
	r := w.record
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		attempts := containerspec.AttemptsOf(s.Name, have)
		if wait := s.State.Waiting; wait != nil && wait.Reason == "CrashLoopBackOff" && len(attempts) > 0 {
			r.retry(attempts)
		}
		for _, one := range slices.Backward(attempts[:min(2, len(attempts))]) {
			run := r.run(one)
			if run == nil {
				continue
			}
			if s.Ready && run.Ready.IsZero() && one.State == container.Running {
				run.Ready, r.changed = w.node.cfg.Now().Truncate(time.Millisecond), true
			}
			if one.State == container.Exited && run.Ended.IsZero() {
				w.ended(ctx, run, one)
			}
		}
	}
	if r.changed {
		r.save()
	}
}

// retry notes when a container is tried again that waits. It is called with mu held.
func (r *record) retry(attempts []container.Status) {
	ended := attempts[0].FinishedAt
	s := planContainer(func(container.Status) bool { return true }, attempts, false, ended, ended)
	next := object.Next{At: ended.Add(backoff(s.streak)).Truncate(time.Millisecond), Ends: s.streak}
	if name := attempts[0].ID.Name; r.kept.Next[name] != next {
		r.kept.Next[name], r.changed = next, true
	}
}

// run finds what is kept of an attempt, and begins it if it is a new one. It is
// called with mu held; nil: the attempt is too old to be kept.
func (r *record) run(s container.Status) *object.Run {
	runs := r.kept.Runs[s.ID.Name]
	if at := slices.IndexFunc(runs, func(r object.Run) bool { return r.Attempt == s.ID.Attempt }); at >= 0 {
		return &runs[at]
	}
	if len(runs) > 0 && runs[0].Attempt > s.ID.Attempt {
		return nil
	}
	run := object.Run{Attempt: s.ID.Attempt, Started: s.StartedAt.Truncate(time.Millisecond)}
	if f, came := r.fetched[s.ID.Name]; came {
		run.Image = &f
		delete(r.fetched, s.ID.Name)
	}
	if steps, known := r.steps[s.ID]; known {
		run.Unpack, run.Create = steps[0].Milliseconds(), max(1, steps[1].Milliseconds())
		delete(r.steps, s.ID)
	}
	runs = slices.Insert(runs, 0, run)
	r.kept.Runs[s.ID.Name] = runs[:min(maxRuns, len(runs))]
	delete(r.kept.Next, s.ID.Name)
	r.changed = true
	return &r.kept.Runs[s.ID.Name][0]
}

// ended writes down how a run ended. Its last lines follow: they may take a moment,
// and nobody shall wait for them. It is called with mu held.
func (w *podWorker) ended(ctx context.Context, run *object.Run, s container.Status) {
	r := w.record
	t := view{}.terminated(s)
	run.Ended, run.ExitCode, run.Signal, run.Reason = s.FinishedAt.Truncate(time.Millisecond), int(t.ExitCode), int(t.Signal), t.Reason
	run.Because = r.because[s.ID]
	delete(r.because, s.ID)
	if run.Because == "" && s.Stale && (s.ExitCode == -1 || s.Signal != 0) {
		run.Because = core.NodeRestarted
	}
	r.changed = true
	w.node.gone.Go(func() {
		lines := w.node.lastOutput(ctx, s.ID)
		if len(lines) == 0 {
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if run := r.run(s); run != nil {
			run.Output = lines
			r.save()
		}
	})
}

// lastOutput reads the last lines of a container that has ended.
func (n *Node) lastOutput(ctx context.Context, id container.ID) (lines []string) {
	ctx, cancel := context.WithTimeout(ctx, wordPatience)
	defer cancel()
	room := maxRunOutput / maxRunLines
	_ = n.cfg.Driver.Logs(ctx, id, container.LogOptions{Tail: maxRunLines, Follow: true}, func(l container.LogLine) error { // what came until then is told
		lines = append(lines, strings.ToValidUTF8(string(l.Text[:min(room, len(l.Text))]), ""))
		lines = lines[max(0, len(lines)-maxRunLines):]
		return nil
	})
	return lines
}

// save writes the record to disk. A torn one, after a loss of power, is begun anew.
// It is called with mu held.
func (r *record) save() {
	r.changed = false
	if r.of.dir == "" || r.gone {
		return
	}
	body, err := json.Marshal(r.kept)
	if err == nil {
		err = os.MkdirAll(r.of.dir, 0o700)
	}
	if err == nil {
		err = atomicfile.WriteUnsynced(r.of.path(r.uid), body)
	}
	if err != nil {
		r.of.log.Warn("what happened to a Pod cannot be written down", "uid", string(r.uid), "err", err)
	}
}
