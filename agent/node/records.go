package node

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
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
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

// Limits on a Pod's record.
const (
	maxRuns         = 11        // per container: the running attempt and ten exited ones
	maxRunLines     = 10        // lines of output
	maxRunOutput    = 2 << 10   // bytes
	maxStopReason   = 1 << 10   // bytes
	orphanRecordTTL = time.Hour // how long a record is kept if no agent saw the Pod's deletion
)

// records stores the container history of each Pod on disk, because a user may ask why a container
// exited hours after the exit, or after the agent has restarted.
type records struct {
	dir string // if empty, records are kept in memory only
	log *slog.Logger

	mu   sync.Mutex
	open map[types.UID]*record
}

// record is the history of one Pod.
type record struct {
	parent *records
	uid    types.UID

	mu          sync.Mutex
	data        object.Record
	fetched     map[string]object.ImagePull // pulls for upcoming attempts, by container name
	stopReasons map[container.ID]string     // why each attempt is being stopped
	durations   map[container.ID][2]time.Duration
	changed     bool
	deleted     bool // the Pod was deleted; do not write the record again
}

func newRecords(dir string, log *slog.Logger) *records {
	return &records{dir: dir, log: log, open: map[types.UID]*record{}}
}

func (r *records) path(uid types.UID) string { return filepath.Join(r.dir, string(uid)+".json") }

// get opens the record of a Pod. It returns an empty record if there is none.
func (r *records) get(uid types.UID) *record {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec, ok := r.open[uid]; ok {
		return rec
	}
	rec := &record{
		parent: r, uid: uid, fetched: map[string]object.ImagePull{}, stopReasons: map[container.ID]string{}, durations: map[container.ID][2]time.Duration{},
	}
	if r.dir != "" {
		body, err := os.ReadFile(r.path(uid))
		if err == nil {
			err = json.Unmarshal(body, &rec.data)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.log.Warn("cannot read pod record; starting a new one", "uid", string(uid), "err", err)
			rec.data = object.Record{}
		}
	}
	rec.data.Pod = string(uid)
	if rec.data.Runs == nil {
		rec.data.Runs = map[string][]object.Run{}
	}
	if rec.data.Next == nil {
		rec.data.Next = map[string]object.Next{}
	}
	r.open[uid] = rec
	return rec
}

// forget deletes the record of a deleted Pod.
func (r *records) forget(uid types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.open[uid]; rec != nil {
		rec.mu.Lock()
		defer rec.mu.Unlock()
		rec.deleted = true
	}
	delete(r.open, uid)
	if r.dir == "" {
		return
	}
	cursors := filepath.Join(r.dir, string(uid)+journalSuffix)
	for _, path := range []string{r.path(uid), atomicfile.TempPath(r.path(uid)), r.marker(uid), filepath.Join(r.dir, string(uid)+interruptedSuffix), cursors} {
		if err := os.RemoveAll(path); err != nil {
			r.log.Warn("cannot remove record of deleted pod", "uid", string(uid), "err", err)
		}
	}
}

// sweep deletes the records of Pods that were deleted while no agent was running.
func (r *records) sweep(assigned func(uid string) bool, now time.Time) {
	if r.dir == "" {
		return
	}
	files, err := os.ReadDir(r.dir)
	if err != nil {
		return // no records yet
	}
	for _, f := range files {
		uid, _, _ := strings.Cut(strings.TrimPrefix(f.Name(), "."), ".")
		if info, err := f.Info(); err == nil && !assigned(uid) && now.Sub(info.ModTime()) > orphanRecordTTL {
			r.forget(types.UID(uid))
		}
	}
}

// hasPod reports whether a Pod is assigned to this node. It returns true on error.
func (n *Node) hasPod(uid string) bool {
	pod, err := n.pod(types.UID(uid))
	return pod != nil || err != nil
}

// PodRecord returns the record of a local Pod as JSON.
func (n *Node) PodRecord(uid string) ([]byte, error) {
	n.records.mu.Lock()
	r := n.records.open[types.UID(uid)] // do not open the record: the Pod's deletion may be in progress
	n.records.mu.Unlock()
	if r == nil {
		return nil, container.ErrNotFound
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return json.Marshal(r.data)
}

// setSandboxDuration records how long the Pod's first sandbox took to create.
func (r *record) setSandboxDuration(took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.data.Sandbox == 0 && len(r.data.Runs) == 0 {
		r.data.Sandbox = max(1, took.Milliseconds())
	}
}

// setPull records the duration, size and source of an image pull.
func (r *record) setPull(name string, took time.Duration, p *ImagePull) {
	f := object.ImagePull{Took: took.Milliseconds()}
	if p != nil {
		f.Bytes = p.Fetched
		f.From = p.From
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fetched[name] = f
}

// setStartDurations records how long an attempt took to unpack and to start.
func (r *record) setStartDurations(id container.ID, unpacked, created time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.durations[id] = [2]time.Duration{unpacked, created}
}

// setStopReason records why an attempt is about to be stopped.
func (r *record) setStopReason(id container.ID, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopReasons[id] = container.Clip([]byte(why), maxStopReason)
}

// stopReasonsOf returns why the agent stopped the given attempts. It omits those that exited on their own.
func (r *record) stopReasonsOf(statuses []container.Status) map[container.ID]string {
	r.mu.Lock()
	defer r.mu.Unlock()

	out := maps.Clone(r.stopReasons) // exits that are not recorded yet
	for _, s := range statuses {
		for _, run := range r.data.Runs[s.ID.Name] {
			if run.Attempt == s.ID.Attempt && run.Because != "" {
				out[s.ID] = run.Because
			}
		}
	}
	return out
}

// updateRecord records what has happened to the Pod's containers since the last call.
func (w *podWorker) updateRecord(ctx context.Context, pod *corev1.Pod, statuses []container.Status, status *corev1.PodStatus) {
	r := w.record
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		attempts := containerspec.Attempts(s.Name, statuses)
		if wait := s.State.Waiting; wait != nil && wait.Reason == "CrashLoopBackOff" && len(attempts) > 0 {
			r.setNextRestart(backoffOf(pod, s.Name), attempts)
		}
		for _, attempt := range slices.Backward(attempts[:min(2, len(attempts))]) {
			run := r.run(attempt)
			if run == nil {
				continue
			}
			if s.Ready && run.Ready.IsZero() && attempt.State == container.Running {
				run.Ready = w.node.cfg.Now().Truncate(time.Millisecond)
				r.changed = true
			}
			if attempt.State == container.Exited && run.Ended.IsZero() {
				w.recordExit(ctx, run, attempt)
			}
		}
	}
	if r.changed {
		r.save()
	}
}

// setNextRestart records when a container in backoff will be restarted. The caller must hold mu.
func (r *record) setNextRestart(b backoff, attempts []container.Status) {
	ended := attempts[0].FinishedAt
	s := nextStep(b, attempts)
	next := object.Next{At: ended.Add(b.delay(s.streak)).Truncate(time.Millisecond), Ends: s.streak}
	if name := attempts[0].ID.Name; r.data.Next[name] != next {
		r.data.Next[name] = next
		r.changed = true
	}
}

// run returns the entry for an attempt, adding one if the attempt is new. It returns nil if the
// attempt is too old to be kept. The caller must hold mu.
func (r *record) run(s container.Status) *object.Run {
	runs := r.data.Runs[s.ID.Name]
	if at := slices.IndexFunc(runs, func(r object.Run) bool { return r.Attempt == s.ID.Attempt }); at >= 0 {
		return &runs[at]
	}
	if len(runs) > 0 && runs[0].Attempt > s.ID.Attempt {
		return nil
	}
	run := object.Run{Attempt: s.ID.Attempt, Started: s.StartedAt.Truncate(time.Millisecond)}
	if f, ok := r.fetched[s.ID.Name]; ok {
		run.Image = &f
		delete(r.fetched, s.ID.Name)
	}
	if durations, known := r.durations[s.ID]; known {
		run.Unpack = durations[0].Milliseconds()
		run.Create = max(1, durations[1].Milliseconds())
		delete(r.durations, s.ID)
	}
	runs = slices.Insert(runs, 0, run)
	r.data.Runs[s.ID.Name] = runs[:min(maxRuns, len(runs))]
	delete(r.data.Next, s.ID.Name)
	r.changed = true
	return &r.data.Runs[s.ID.Name][0]
}

// recordExit records how an attempt exited. The log tail is added in the background, because
// reading it may take a moment. The caller must hold the record's mu.
func (w *podWorker) recordExit(ctx context.Context, run *object.Run, s container.Status) {
	r := w.record
	t := view{pod: w.pod}.terminated(s)
	run.Ended = s.FinishedAt.Truncate(time.Millisecond)
	run.ExitCode = int(t.ExitCode)
	run.Signal = int(t.Signal)
	run.Reason = t.Reason
	run.Because = r.stopReasons[s.ID]
	delete(r.stopReasons, s.ID)
	switch {
	case run.Because != "":
	case s.Interrupted:
		run.Because = t.Message
	case s.Stale && (s.ExitCode == -1 || s.Signal != 0):
		run.Because = core.NodeRestarted
	}
	r.changed = true
	w.node.wg.Go(func() {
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

// lastOutput returns the last log lines of an exited container.
func (n *Node) lastOutput(ctx context.Context, id container.ID) (lines []string) {
	ctx, cancel := context.WithTimeout(ctx, logTailTimeout)
	defer cancel()
	lineLimit := maxRunOutput / maxRunLines
	_ = n.cfg.Driver.Logs(ctx, id, container.LogOptions{Tail: maxRunLines, Follow: true}, func(l container.LogLine) error { // on error, use the lines read so far
		lines = append(lines, strings.ToValidUTF8(string(l.Text[:min(lineLimit, len(l.Text))]), ""))
		lines = lines[max(0, len(lines)-maxRunLines):]
		return nil
	})
	return lines
}

// save writes the record to disk without syncing it. If a power loss corrupts the file, the file is
// discarded when it is next read. The caller must hold mu.
func (r *record) save() {
	r.changed = false
	if r.parent.dir == "" || r.deleted {
		return
	}
	body, err := json.Marshal(r.data)
	if err == nil {
		err = os.MkdirAll(r.parent.dir, 0o700)
	}
	if err == nil {
		err = atomicfile.WriteUnsynced(r.parent.path(r.uid), body)
	}
	if err != nil {
		r.parent.log.Warn("cannot write pod record", "uid", string(r.uid), "err", err)
	}
}
