package dirsnapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A job reads directories of one namespace into the store. The caller has locked the namespace. A job must
// be closed.
type job struct {
	*Service
	ctx       context.Context // a replication.Destination has no parameter for it
	namespace string
	capture   *replication.Capture
	readers   []*reader

	maxSize  int64 // of a directory
	maxUsed  int64 // the percentage of the store's disk that may be in use
	evicts   bool  // other snapshots yield their space
	dryRun   bool  // no block is stored
	verifies bool  // damaged blocks are deleted before the first pass
	pace     func()
	budget   int64 // the bytes that can be added before the free space is checked again
}

// A reader reads one directory. It is the replication.Destination for that.
type reader struct {
	*directory
	job    *job
	root   *os.File // the directory, or the parent of a single file
	filter *filter
	store  *packs.Store

	since       *replication.Baseline // may be nil
	sinceStream packs.Stream          // nil unless it encodes since
	received    int64                 // bytes of files
	isEstimated bool                  // the directory is known to fit, once other snapshots have yielded

	number  int                   // in job.capture; valid once present is set
	present *replication.Baseline // the result of the last complete pass
	partial *replication.Baseline // the progress of an interrupted first pass
	// refusal is why the store does not take the directory. After the first pass, it does not stop the others.
	refusal *refusal
}

// A refusal is a Problem that is found while a directory is read.
type refusal struct {
	text       string
	isTooLarge bool
	// needsEviction means that the job does not evict, and that a snapshot would find room.
	needsEviction bool
}

func (r *refusal) Error() string { return r.text }

func (s *Service) newJob(ctx context.Context, namespace string) *job {
	return &job{
		Service: s, ctx: ctx, namespace: namespace, capture: s.cfg.Volumes.NewCapture(),
		maxSize: s.cfg.MaxSize, maxUsed: maxUsed, evicts: true, pace: func() {},
	}
}

// add adds a directory without reading it.
func (j *job) add(d *directory) *reader {
	r := &reader{directory: d, job: j, filter: newFilter(d.place)}
	j.readers = append(j.readers, r)
	return r
}

func (j *job) close() {
	j.capture.Close()
	for _, r := range j.readers {
		if r.root != nil {
			r.root.Close()
		}
		if r.store != nil {
			r.store.Close()
		}
	}
}

// read makes the first pass. If the store refuses the directory, it sets r.refusal and returns nil.
func (r *reader) read() error {
	err := r.readOnce()
	r.refuseIf(err)
	if err == nil || r.isRefused() {
		return nil
	}
	if r.job.ctx.Err() != nil {
		return context.Cause(r.job.ctx)
	}
	return fmt.Errorf("read %s: %w", r.Name, err)
}

func (r *reader) isRefused() bool { return r.refusal != nil }

// refuseIf sets r.refusal if err means that the directory does not fit.
func (r *reader) refuseIf(err error) {
	if refused, ok := errors.AsType[*refusal](err); ok {
		r.refusal = refused
	} else if isNoSpace(err) {
		r.refusal = r.job.noRoom()
	}
}

func (r *reader) readOnce() error {
	j := r.job
	if err := r.openRoot(); err != nil {
		return err
	}
	if err := r.openStore(); err != nil {
		return err
	}
	if j.verifies {
		if err := scrub(j.ctx, r.store, newPacer(j.ctx)); err != nil {
			return err
		}
	}
	if err := r.loadSince(); err != nil {
		return err
	}
	if err := r.admit(); err != nil {
		return err
	}

	source := &replication.Tree{Dir: r.root, Omit: r.filter.omit, OmitDir: r.filter.omitDir}
	if r.IsFile {
		source = &replication.Tree{Dir: r.root, Only: filepath.Base(r.Path)}
	}
	r.number = j.capture.Len()
	if err := j.capture.Add(j.ctx, replication.Source{Tree: source, To: r, Since: r.since}); err != nil {
		r.partial = j.capture.Progress()
		return err
	}
	r.present = j.capture.Baseline(r.number)
	return nil
}

func (r *reader) rootPath() string {
	if r.IsFile {
		return filepath.Dir(r.Path)
	}
	return r.Path
}

// openRoot follows no link, because locate has resolved the trusted ones.
func (r *reader) openRoot() error {
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := disk.Openat2(unix.AT_FDCWD, r.rootPath(), how)
	if err != nil {
		return &fs.PathError{Op: "open", Path: r.rootPath(), Err: err}
	}
	r.root = os.NewFile(uintptr(fd), r.rootPath())

	name := "."
	if r.IsFile && !r.isAbsent { // it may be a mount point
		name = filepath.Base(r.Path)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(disk.PathAt(fd, name), &st); err != nil {
		return &fs.PathError{Op: "statfs", Path: r.Path, Err: err}
	}
	if r.Volume == "" && st.Fsid.Val != r.Disk.FS {
		return errors.New("its disk was mounted or unmounted meanwhile")
	}
	return nil
}

func (r *reader) openStore() (err error) {
	if r.store == nil {
		r.store, err = r.job.openPacks(r.Tree)
		r.store.Reserve = r.reserve
	}
	return err
}

// loadSince lets the first pass skip the files that the store has.
func (r *reader) loadSince() error {
	j := r.job
	stream := j.records.read().latestIndex(r.Tree)
	if stream == nil {
		return nil
	}
	if !j.dryRun { // a snapshot may be deleted during the read, but a base remains
		if err := j.records.update(func(c *catalog) { c.Trees[r.Tree].Base = stream }); err != nil {
			return err
		}
	}

	since, err := readIndex(r.store, stream, nil)
	if errors.Is(err, packs.ErrDamaged) {
		return r.repair()
	}
	if err != nil {
		return err
	}

	incomplete := incompleteFiles(r.store, since)
	since.Forget(incomplete)
	r.since = since
	if len(incomplete) > 0 {
		return j.suspect(r.Tree)
	}
	r.sinceStream = stream
	return nil
}

// repair deletes the damaged blocks, which new snapshots would otherwise refer to.
func (r *reader) repair() error {
	j := r.job
	if err := j.suspect(r.Tree); err != nil || j.dryRun {
		return err
	}
	return j.verify(j.ctx, r.Tree, r.store, j.pace)
}

// admit checks the size of a directory that has not been read before, and creates its tree.
func (r *reader) admit() error {
	j := r.job
	if t := j.records.read().Trees[r.Tree]; j.dryRun || t != nil && t.Measured {
		return nil
	}
	if err := j.records.makeDirs(); err != nil {
		return err
	}
	if err := r.estimate(0); err != nil {
		return err
	}

	return j.records.update(func(c *catalog) {
		if c.Trees[r.Tree] == nil {
			c.Trees[r.Tree] = &tree{Namespace: j.namespace, Verified: j.cfg.Now()}
		}
	})
}

// measure returns the size of the directory's files, or a refusal.
func (r *reader) measure() (int64, error) {
	size, err := hostfiles.Measure(r.job.ctx, r.Path, r.leftNames(), []string{gitDir}, r.job.maxSize)
	if err == nil && size > r.job.maxSize {
		return 0, r.job.tooLarge()
	}
	return size, err
}

func (j *job) tooLarge() *refusal {
	return &refusal{text: fmt.Sprintf("it has more than %g GB", float64(j.maxSize)/1e9), isTooLarge: true}
}

// Begin implements replication.Destination.
func (*reader) Begin(replication.File, bool) error { return nil }

// Block implements replication.Destination.
func (r *reader) Block(_ int, data []byte) error {
	if r.job.dryRun || r.isRefused() {
		return nil
	}

	r.received += int64(len(data))
	_, err := r.store.Put(data)
	isFirstPass := r.present == nil
	if isFirstPass && r.received > r.job.maxSize {
		return r.job.tooLarge()
	}

	r.refuseIf(err)
	if r.isRefused() && !isFirstPass {
		return nil
	}
	return err
}

// finish takes over the results of the later passes.
func (j *job) finish() error {
	for _, r := range j.readers {
		if r.present == nil {
			continue
		}
		r.present = j.capture.Baseline(r.number)

		if r.Volume != "" { // a volume that was moved or deleted meanwhile looks empty
			if _, err := j.volumeDir(r.directory); err != nil {
				return fmt.Errorf("read %s: %w", r.Name, err)
			}
		}
	}
	return nil
}

// save stores the index of the last pass, makes all blocks durable, and sets r.Index. If the store refuses the
// directory, it sets r.refusal and returns nil.
func (r *reader) save() error {
	if r.isRefused() {
		return nil
	}
	if r.job.maxSize < math.MaxInt64 && dataSize(r.present) > r.job.maxSize {
		r.refusal = r.job.tooLarge()
		return nil
	}

	stream, err := r.putIndex(r.present)
	r.refuseIf(err)
	if r.isRefused() {
		return nil
	}
	if err != nil {
		return fmt.Errorf("store the snapshot of %s: %w", r.Name, err)
	}

	r.Index = stream
	r.Bytes = r.store.Added()
	r.Left = r.filter.leftPaths()
	return nil
}

func (r *reader) putIndex(index *replication.Baseline) (stream packs.Stream, err error) {
	if r.sinceStream != nil && index.Is(r.since) {
		stream = r.sinceStream
	} else if stream, err = r.store.PutStream(index.Encode()); err != nil {
		return nil, err
	}
	return stream, r.store.Flush()
}

// recordBases makes the results of save the bases of their trees.
func (j *job) recordBases(c *catalog) {
	for _, r := range j.readers {
		t := c.Trees[r.Tree]
		switch {
		case t == nil:
		case r.Index != nil:
			t.Garbage = t.Garbage || !bytes.Equal(t.Base, r.Index)
			t.Base = r.Index
			t.Measured = true
			t.MountPoint = r.Disk.MountPoint
		case !r.isRefused():
		case r.refusal.isTooLarge || !t.Measured:
			t.dropBase()
		default:
			t.Garbage = true
		}
	}
}

// keepProgress lets the next job continue where this one has failed.
func (j *job) keepProgress() {
	partial := map[string]packs.Stream{}
	j.evicts = false
	for _, r := range j.readers {
		switch {
		case r.Index != nil || r.isRefused():
		case r.present != nil:
			_ = r.save() // the next job reports it
		case r.partial != nil:
			if stream, err := r.putIndex(r.partial); err == nil {
				partial[r.Tree] = stream
			}
		}
	}

	err := j.records.update(func(c *catalog) {
		j.recordBases(c)
		for key, stream := range partial {
			c.Trees[key].Base = stream
		}
	})
	if err != nil {
		j.cfg.Logger.Warn("cannot keep the progress of a snapshot", "namespace", j.namespace, "err", err)
	}
}

// outcome returns the member for a directory, once the job has saved its readers.
func (j *job) outcome(d *directory) *member {
	source := d
	if d.same != nil {
		source = d.same
	}
	if r := find(j.readers, func(r *reader) bool { return r.directory == source }); r != nil && r.isRefused() {
		return &member{Name: d.Name, Problem: r.refusal.text, Shared: d.Shared}
	}
	if source.Index == nil {
		return &member{Name: d.Name, Problem: d.Problem, Quiet: d.Quiet, Shared: d.Shared}
	}

	m := source.member
	m.Name = d.Name
	if d.same != nil {
		m.Bytes = 0
	}
	return &m
}
