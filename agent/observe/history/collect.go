package history

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/history/archive"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	// readLimit is how many bytes are copied from one container in each interval. It bounds the CPU
	// time and disk writes that a flood causes. The shim's files absorb bursts.
	readLimit = 1 << 20
	// drainLimit applies before a container is removed. It exceeds what the shim retains.
	drainLimit = 4 * shim.DefaultLogLimit

	truncatedNotice = "[skein: lines were lost to log rotation before they were archived]"
)

// A collector copies container output from the shim's files to the archive.
type collector struct {
	history *History
	wake    notify.Signal
	watcher sync.WaitGroup

	mu      sync.Mutex // never held during disk access, because Pod workers take it
	outputs map[outputKey]*output
	byLog   map[string]*output // by the ID of each tracked attempt
	dirty   map[*output]bool
	watch   *shim.LogWatch // nil until the first container is read
	stopped bool
}

type outputKey struct{ pod, container string }

// An output is the stream of one container, across its attempts.
type output struct {
	behind atomic.Bool // the last read reached its limit

	// These fields are guarded by collector.mu.
	tracked int            // attempts in byLog
	pending []container.ID // attempts that have not been read to the end, oldest first

	mu       sync.Mutex // held while reading
	writer   writer
	resumed  bool
	archived int64 // lines up to this time were archived by an earlier agent, or have expired
	at       int64 // time of the last line read
	tail     *shim.Tail
	tailID   container.ID
	fresh    bool // tail has not returned a line yet
}

func newCollector(h *History) *collector {
	return &collector{history: h, wake: notify.New(), outputs: map[outputKey]*output{}, byLog: map[string]*output{}, dirty: map[*output]bool{}}
}

// Track starts archiving the output of a Pod's containers. It is idempotent and does not block.
func (h *History) Track(pod *corev1.Pod, ids ...container.ID) {
	if h.cfg.Retention > 0 {
		h.collector.track(ids, func(id container.ID) *skeinv1.HistorySource { return podSource(h.cfg.Name, pod, id.Name) })
	}
}

// Finish archives the remaining output of a container that is about to be removed.
func (h *History) Finish(id container.ID) {
	if h.cfg.Retention == 0 {
		return
	}
	c := h.collector
	o := c.lookup(id.String())
	if o == nil { // the Pod was deleted while the agent was down
		source := h.archive.Source(h.cfg.Name, id.Pod, id.Name)
		if source == nil {
			return
		}
		c.track([]container.ID{id}, func(container.ID) *skeinv1.HistorySource { return source })
		o = c.lookup(id.String())
		if o == nil {
			return
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	c.readLocked(o, drainLimit)
	c.forgetLocked(o, id)
}

// scheduledJob matches the names that a CronJob gives to its Jobs. Only voters can read the Job
// itself, and it may be deleted before its Pod is.
var scheduledJob = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(.+)-x?\d{8,10}(-\d+)?$`) })

// maxLabelBytes limits the labels in a source, which every segment and replicated block repeats.
const maxLabelBytes = 8 << 10

func podSource(node string, pod *corev1.Pod, name string) *skeinv1.HistorySource {
	s := &skeinv1.HistorySource{
		Node: node, Namespace: pod.Namespace, Pod: pod.Name, PodUid: string(pod.UID), PodCreatedUnix: pod.CreationTimestamp.Unix(),
		Container: name, Labels: map[string]string{}, Owners: ownersOf(pod),
	}
	size := 0
	for _, key := range slices.Sorted(maps.Keys(pod.Labels)) {
		size += len(key) + len(pod.Labels[key])
		if size > maxLabelBytes {
			break
		}
		s.Labels[key] = pod.Labels[key]
	}
	return s
}

// ownersOf returns the workloads of a Pod as KIND/NAME, outermost first.
func ownersOf(pod *corev1.Pod) (owners []string) {
	owner := object.BuiltinController(pod)
	if owner == nil || len(owner.Name) > validation.DNS1123SubdomainMaxLength { // clients can write any name
		return nil
	}
	if name := object.DeploymentOf(pod); name != "" {
		owners = append(owners, object.KindDeployment+"/"+name)
	}
	if k := object.KindsByName[owner.Kind]; k != nil && k.Ended != nil && k.Name != object.KindPod {
		if m := scheduledJob().FindStringSubmatch(owner.Name); m != nil {
			for _, scheduler := range object.KindsByName {
				if scheduler.Runs != nil {
					owners = append(owners, scheduler.Name+"/"+m[1])
				}
			}
		}
	}
	return append(owners, owner.Kind+"/"+owner.Name)
}

func (c *collector) track(ids []container.ID, source func(container.ID) *skeinv1.HistorySource) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		if c.byLog[id.String()] != nil {
			continue
		}
		key := outputKey{id.Pod, id.Name}
		o := c.outputs[key]
		if o == nil {
			o = &output{writer: writer{source: source(id), emit: c.emit}}
			c.outputs[key] = o
		}
		o.tracked++
		o.pending = append(o.pending, id)
		slices.SortFunc(o.pending, func(a, b container.ID) int { return cmp.Compare(a.Attempt, b.Attempt) })
		c.byLog[id.String()] = o
		c.dirty[o] = true
		c.wake.Notify()
	}
}

func (c *collector) emit(source *skeinv1.HistorySource, b archive.Block) {
	c.history.replicator.enqueue(source, b)
	c.history.store(source, b)
}

func (c *collector) lookup(log string) *output {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byLog[log]
}

func (c *collector) markDirty(log string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if o := c.byLog[log]; o != nil {
		c.dirty[o] = true
		c.wake.Notify()
	}
}

func (c *collector) run(ctx context.Context) {
	defer c.stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		}
		c.mu.Lock()
		dirty := slices.Collect(maps.Keys(c.dirty))
		clear(c.dirty)
		c.mu.Unlock()
		// Floods share the limit, so that a pass stays short however many there are.
		limit := max(min(readLimit, 4*readLimit/max(c.behind(dirty), 1)), 1)
		for _, o := range dirty {
			o.mu.Lock()
			c.readLocked(o, limit)
			o.mu.Unlock()
		}
		if !sleep(ctx, interval) {
			return
		}
	}
}

// behind counts the outputs whose last read reached its limit.
func (c *collector) behind(outputs []*output) (n int) {
	for _, o := range outputs {
		if o.behind.Load() {
			n++
		}
	}
	return n
}

func (c *collector) stop() {
	c.mu.Lock()
	c.stopped = true
	watch := c.watch
	outputs := slices.Collect(maps.Values(c.outputs))
	c.mu.Unlock()
	if watch != nil {
		_ = watch.Close() // only releases a descriptor
	}
	c.watcher.Wait()
	for _, o := range outputs {
		o.mu.Lock()
		o.closeTail()
		o.mu.Unlock()
	}
}

// next returns the attempt to read. ok is false if there is none.
func (c *collector) next(o *output) (id container.ID, newest, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(o.pending) == 0 || c.stopped {
		return id, false, false
	}
	return o.pending[0], len(o.pending) == 1, true
}

// arm requests a call of markDirty for the next change of a log.
func (c *collector) arm(log string) error {
	c.mu.Lock()
	if c.watch == nil && !c.stopped {
		watch, err := c.history.cfg.Shim.WatchLogs()
		if err != nil {
			c.mu.Unlock()
			return err
		}
		c.watch = watch
		c.watcher.Go(func() { watch.Run(c.markDirty) })
	}
	watch := c.watch
	c.mu.Unlock()
	if watch == nil {
		return fs.ErrClosed
	}
	return watch.Arm(log)
}

// readLocked archives the new lines of an output, up to about limit bytes for each attempt.
func (c *collector) readLocked(o *output, limit int) {
	h := c.history
	if !o.resumed {
		o.writer.last, _ = h.archive.Last(o.writer.source) // storing a block reports the error
		now := h.cfg.Now()
		o.resumed = true
		o.archived = now.Add(-h.cfg.Retention).UnixNano()
		if o.writer.last <= now.UnixNano() {
			o.archived = max(o.archived, o.writer.last) // otherwise the clock was set back, and new lines look old
		}
	}
	defer o.writer.flush()
	for {
		id, newest, ok := c.next(o)
		if !ok {
			return
		}
		armErr := c.arm(id.String())
		if errors.Is(armErr, fs.ErrNotExist) { // tracked from a status that predates the removal
			c.forgetLocked(o, id)
			continue
		}
		if o.tail == nil || o.tailID != id {
			o.closeTail()
			o.tail = h.cfg.Shim.Tail(id.String())
			o.tailID = id
			o.fresh = true
		}
		state, err := o.tail.Read(limit, o.add)
		o.behind.Store(state == shim.TailBehind)
		switch {
		case state == shim.TailBehind || err != nil || armErr != nil && state != shim.TailEnded:
			c.markDirty(id.String())
			return
		case state == shim.TailCaughtUp && newest:
			return
		}
		c.completeLocked(o, id)
	}
}

// completeLocked stops reading an attempt.
func (c *collector) completeLocked(o *output, id container.ID) {
	if o.tailID == id {
		o.closeTail()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	o.pending = slices.DeleteFunc(o.pending, func(other container.ID) bool { return other == id })
}

// forgetLocked stops tracking an attempt.
func (c *collector) forgetLocked(o *output, id container.ID) {
	c.completeLocked(o, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byLog[id.String()] != o {
		return
	}
	delete(c.byLog, id.String())
	o.tracked--
	if o.tracked == 0 {
		delete(c.outputs, outputKey{id.Pod, id.Name})
		delete(c.dirty, o)
	}
}

func (o *output) closeTail() {
	if o.tail != nil {
		o.tail.Close()
		o.tail = nil
	}
}

// add archives a line. The lines of one write share a time, and each gets the next free
// nanosecond. Reading the same output again therefore yields the same times.
func (o *output) add(l shim.Line) error {
	o.at = max(l.Time.UnixNano(), o.at+1)
	first := o.fresh
	o.fresh = false
	if o.at <= o.archived {
		return nil
	}
	if first && o.tail.Truncated() {
		o.writer.write(archive.Line{Time: o.at - 1, Stderr: true, Text: []byte(truncatedNotice)})
	}
	o.writer.write(archive.Line{Time: o.at, Stderr: l.Stream >= shim.Stderr, Partial: l.Partial, Text: l.Text})
	return nil
}
