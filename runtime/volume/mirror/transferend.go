package mirror

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// transferTimeout limits each step of a transfer, including the wait for the node's resyncs.
const transferTimeout = 2 * time.Minute

// A step is one request of a transfer. The comments give its argument and its result.
type step uint64

const (
	stepHold    step = iota + 1 // the ID of a temporary base, which is kept until the transfer ends
	stepSend                    // a transfer
	stepReceive                 // a transfer
	stepRead                    // returns a batch, which is empty at the end
	stepWrite                   // a batch
	stepFinish                  // returns the snapshot's ID once the copy lists it
)

// A transferEnd is one of the two copies of a transfer, as the primary sees it. A result is valid
// until the next call. An error ends the transfer.
type transferEnd interface {
	do(kind step, argument []byte) (result []byte, err error)
}

// suspendsTransfers reports whether a revert is running or about to. It may need the room that a
// transfer and its base take.
func (img *image) suspendsTransfers() bool { return img.isReverting() || img.policy().Reverting }

// A localEnd is the transferEnd for this node's copy.
type localEnd struct {
	copy  *Copy
	image *image

	held      string // the argument of stepHold
	snapshot  string // the ID of the snapshot that is transferred
	delta     *undo.Delta
	insertion *undo.Insertion
}

func (e *localEnd) do(kind step, argument []byte) ([]byte, error) {
	if e.image.suspendsTransfers() {
		return nil, ErrReverting
	}

	starts := kind == stepSend || kind == stepReceive
	receives := kind == stepWrite || kind == stepFinish
	switch {
	case kind == stepHold && e.held == "":
		return nil, e.hold(string(argument))
	case starts && e.snapshot == "":
		return nil, e.start(kind, argument)
	case kind == stepRead && e.delta != nil:
		return e.delta.Next()
	case receives && e.insertion != nil:
		return e.receive(kind, argument)
	default:
		return nil, fmt.Errorf("%w: step %d of a transfer is unexpected", errProtocol, kind)
	}
}

func (e *localEnd) hold(id string) error {
	if !mirrorstate.IsBackupSnapshot(id) {
		return fmt.Errorf("%w: %q is not the ID of a temporary snapshot", errProtocol, id)
	}
	e.held = id
	e.image.backups.held.Store(id, true)
	return nil
}

func (e *localEnd) start(kind step, argument []byte) error {
	var t transfer
	if err := json.Unmarshal(argument, &t); err != nil {
		return fmt.Errorf("%w: a transfer: %w", errProtocol, err)
	}
	if t.Snapshot.ID == "" || !followsVolume(t.Snapshot.ID) {
		return fmt.Errorf("%w: snapshot %q cannot be transferred", errProtocol, t.Snapshot.ID)
	}
	e.snapshot = t.Snapshot.ID

	var err error
	if kind == stepSend {
		e.delta, err = e.image.data.Delta(e.snapshot, t.Base)
	} else {
		e.insertion, err = e.image.data.Insert(t.Snapshot, t.Base)
	}
	return err
}

// receive carries out a stepWrite or a stepFinish.
func (e *localEnd) receive(kind step, batch []byte) ([]byte, error) {
	if err := e.checkReceivable(); err != nil {
		return nil, err
	}
	if kind == stepWrite {
		return nil, e.insertion.Add(batch)
	}

	done, err := e.insertion.Finish()
	if !done {
		return nil, err
	}

	e.insertion.Close()
	e.insertion = nil
	e.copy.forgetLost(e.snapshot)
	return []byte(e.snapshot), nil
}

// checkReceivable returns an error if the snapshot was deleted, or the disk has filled, since the
// transfer was planned.
func (e *localEnd) checkReceivable() error {
	if slices.Contains(e.copy.declinedIDs(), e.snapshot) {
		return errDeclined
	}

	free, err := e.image.roomForTransfers()
	if err != nil {
		return err
	}
	if free < transferMargin {
		e.copy.decline(e.snapshot)
		return undo.ErrNoRoom
	}
	return nil
}

// close releases the space of the base and of an unfinished snapshot.
func (e *localEnd) close() {
	if e.insertion != nil {
		e.insertion.Close()
	}
	e.image.backups.held.Delete(e.held)
	e.image.mergeDue.Notify()
}

// A remoteEnd is the transferEnd for a mirror, which runs serveTransfer.
type remoteEnd struct {
	conn   net.Conn
	reader frameReader
}

func (e *remoteEnd) do(kind step, argument []byte) ([]byte, error) {
	if err := writeFrameWithin(e.conn, stepFrame(kind, argument), transferTimeout); err != nil {
		return nil, err
	}

	_ = e.conn.SetReadDeadline(time.Now().Add(transferTimeout)) // if this fails, so does the read
	f, err := e.reader.next()
	if err != nil {
		return nil, err
	}

	switch f.op {
	case opStepDone:
		return f.data, nil
	case opStepFailed:
		return nil, errors.New(strings.ToValidUTF8(string(f.data), "?"))
	default:
		return nil, fmt.Errorf("%w: a frame of type %d answers a step", errProtocol, f.op)
	}
}

// serveTransfer carries out the steps of one transfer.
func (sec *secondary) serveTransfer(conn net.Conn) error {
	if err := writeMessage(conn, opWelcome, welcome{}); err != nil {
		return err
	}

	end := &localEnd{copy: sec.copy, image: sec.image}
	defer end.close()

	reader := frameReader{src: conn}
	for {
		_ = conn.SetReadDeadline(time.Now().Add(transferTimeout)) // if this fails, so does the read
		f, err := reader.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if f.op != opStep {
			return fmt.Errorf("%w: a frame of type %d in a transfer", errProtocol, f.op)
		}

		result, err := end.do(f.step(), f.data)
		if err != nil {
			writeErr := writeFrame(conn, frame{op: opStepFailed, data: []byte(err.Error())})
			return errors.Join(err, writeErr)
		}
		if err := writeFrameWithin(conn, frame{op: opStepDone, data: result}, transferTimeout); err != nil {
			return err
		}
	}
}
