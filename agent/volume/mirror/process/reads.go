package process

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// ReadPath returns where the device of a Read is exported. Unlike a MountPath, it has no "@".
func ReadPath(dir, name string) string { return filepath.Join(dir, "read-"+name+".dev") }

// A Read starts or ends the export of a snapshot at ReadPath. The device accepts writes, but discards
// them at the end.
//
// The agent follows each start with an end, even if the start has failed or has not been answered.
// The answer to the end is an error unless all I/O has succeeded and the snapshot still exists. A
// read also ends with the agent's connection.
type Read struct {
	Name string `json:"name"` // is never reused
	End  bool   `json:"end,omitempty"`
	// ListDamaged asks for Event.Damaged, and lets the read continue. It is valid only if the answer to the
	// start had Event.Verified.
	ListDamaged bool `json:"listDamaged,omitempty"`

	// A start has either Volume and Snapshot, or Retired.
	Volume   string `json:"volume,omitempty"`
	Snapshot string `json:"snapshot,omitempty"`
	Retired  string `json:"retired,omitempty"` // the name of a retired copy's directory
}

var errNoCopy = errors.New("this node does not run a copy of the volume")

// A readCount counts the reads that have not released their resources, so that the process does not
// exit during one.
type readCount struct {
	mu     sync.Mutex
	active int
	closed bool
}

// add counts a read. It returns false if the process is exiting.
func (c *readCount) add() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return false
	}
	c.active++
	return true
}

func (c *readCount) done() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.active--
}

// closeIfIdle refuses further reads unless one is active, and reports whether it has done so.
func (c *readCount) closeIfIdle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.closed = c.active == 0
	return c.closed
}

// A readSet holds the reads of one connection. Only its serveAgent goroutine uses it.
type readSet struct {
	server *server
	agent  *agentConn
	reads  map[string]*runningRead // by name
}

type runningRead struct {
	end    chan uint64                    // has room for the ID of the request that ends the read
	export atomic.Pointer[snapshotExport] // nil until the start has succeeded
}

func newReadSet(s *server, agent *agentConn) *readSet {
	return &readSet{server: s, agent: agent, reads: map[string]*runningRead{}}
}

// handle starts or ends a read. It does not wait for the disk: the read's goroutine answers.
func (r *readSet) handle(id uint64, read Read) {
	running, started := r.reads[read.Name]
	switch {
	case read.End && started:
		delete(r.reads, read.Name)
		running.end <- id
	case read.ListDamaged && started:
		go r.send(Event{ID: id, Damaged: running.export.Load().damaged()}, nil)
	case read.End, read.ListDamaged:
		r.answer(id, errors.New("the read has not been started"))
	case started:
		r.answer(id, errors.New("the read has already been started"))
	default:
		r.start(id, read)
	}
}

func (r *readSet) start(id uint64, read Read) {
	if !r.server.reads.add() {
		return // the connection is about to end, and the agent then asks the next process
	}

	running := &runningRead{end: make(chan uint64, 1)}
	r.reads[read.Name] = running
	go r.run(id, read, running)
}

// endAll ends all reads after the connection has ended.
func (r *readSet) endAll() {
	for _, running := range r.reads {
		close(running.end)
	}
}

func (r *readSet) answer(id uint64, err error) { r.send(Event{ID: id}, err) }

func (r *readSet) send(event Event, err error) {
	if err != nil {
		event.Error = err.Error()
	}
	_ = r.agent.send(event) // an error ends the connection, and so all reads
}

// run carries out one read, and answers both of its requests.
func (r *readSet) run(startID uint64, read Read, running *runningRead) {
	defer r.server.changed.Notify() // the process may now exit
	defer r.server.reads.done()

	export, err := r.server.exportSnapshot(read)
	running.export.Store(export)
	r.send(Event{ID: startID, Verified: export != nil && export.snapshot != nil}, err)

	endID, connected := <-running.end
	damaged := export.damaged()
	if export != nil {
		err = export.check()
		export.close()
	}
	if connected {
		r.send(Event{ID: endID, Damaged: damaged}, err)
	}
}

// A snapshotExport holds the resources of a read. Those that have not been acquired are zero.
type snapshotExport struct {
	server   *server
	snapshot verifiedSource // nil for a retired copy
	retired  *mirror.RetiredImage
	overlay  *blockdev.Overlay
	path     string
}

func (s *server) exportSnapshot(read Read) (*snapshotExport, error) {
	export := &snapshotExport{server: s}
	if err := export.open(read); err != nil {
		export.close()
		return nil, err
	}
	return export, nil
}

func (e *snapshotExport) open(read Read) error {
	source, dir, err := e.openSource(read)
	if err != nil {
		return err
	}
	e.overlay, err = blockdev.NewOverlay(source, dir)
	if err != nil {
		return fmt.Errorf("create a file for the journal's replay: %w", err)
	}

	e.path = ReadPath(e.server.dir, read.Name)
	return e.server.exporter.Export(e.path, e.overlay)
}

// openSource returns the content of a snapshot, and the directory of its copy.
func (e *snapshotExport) openSource(read Read) (source blockdev.Source, dir string, err error) {
	s := e.server
	if read.Retired != "" {
		dir = filepath.Join(s.images, read.Retired)
		e.retired, err = mirror.OpenRetired(mirror.Dir(dir))
		if errors.Is(err, fs.ErrNotExist) {
			err = undo.ErrNotFound
		}
		return e.retired, dir, err
	}

	s.mu.Lock()
	running := s.copies[read.Volume]
	s.mu.Unlock()
	if running == nil {
		return nil, "", errNoCopy
	}

	snapshot, err := running.copy.OpenSnapshot(read.Snapshot)
	if err != nil {
		return nil, "", err
	}
	e.snapshot = skipBadSectors(snapshot)
	return e.snapshot, filepath.Join(s.images, read.Volume), nil
}

// damaged returns the value for Event.Damaged. e may be nil.
func (e *snapshotExport) damaged() []int64 {
	if e == nil || e.snapshot == nil {
		return nil
	}
	return e.snapshot.Damaged()
}

// check returns an error if the agent may have read anything but the snapshot's content.
func (e *snapshotExport) check() error {
	err := e.overlay.Check()
	switch {
	case errors.Is(err, undo.ErrNotFound):
		return errors.New("the snapshot was deleted or dropped during the read")
	case errors.Is(err, fs.ErrClosed):
		return errors.New("the copy of the volume was stopped during the read")
	}
	return err
}

// close releases the resources. If a loop device is still attached, its I/O fails from now on, and
// the export's goroutines exit when it is detached.
func (e *snapshotExport) close() {
	if e.path != "" {
		if err := blockdev.Unmount(e.path); err != nil {
			e.server.log.Warn("cannot remove the device of a snapshot", "err", err)
		}
	}
	if e.overlay != nil {
		_ = e.overlay.Close() // its content is discarded
	}
	if e.retired != nil {
		_ = e.retired.Close() // it was only read
	}
}
