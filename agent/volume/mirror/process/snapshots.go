package process

import (
	"errors"
	"sync"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// operations remembers the cuts and reverts of a device's epoch. An agent that has restarted
// requests them again, possibly from an assignment that is out of date.
type operations struct {
	epoch uint64
	byID  map[string]func() error
}

// once returns a function that calls do, unless an earlier result for the ID has done that.
func (o *operations) once(epoch uint64, id string, do func() error) func() error {
	if o.epoch != epoch {
		o.epoch = epoch
		o.byID = map[string]func() error{}
	}

	if o.byID[id] == nil {
		o.byID[id] = sync.OnceValue(do)
	}
	return o.byID[id]
}

// isSlow reports whether a request waits for a disk or for other nodes.
func (r Request) isSlow() bool {
	return r.Cut != nil || r.JointCut != nil || r.Revert != nil || r.Verify != nil ||
		r.DeleteSnapshot != nil || r.Trimmable != nil || r.Compare != nil || r.Limit != nil || r.Clone != nil
}

// handleSlow carries out a request for which isSlow is true.
func (s *server) handleSlow(req Request) Event {
	answer := Event{ID: req.ID}

	var err error
	switch {
	case req.Cut != nil:
		err = s.cut(*req.Cut)
	case req.JointCut != nil:
		err = s.jointCut(*req.JointCut)
	case req.Revert != nil:
		err = s.revert(*req.Revert)
	case req.Verify != nil:
		err = s.verify(*req.Verify)
	case req.DeleteSnapshot != nil:
		err = s.deleteSnapshot(*req.DeleteSnapshot)
	case req.Trimmable != nil:
		answer.Ranges, err = s.trimmable(*req.Trimmable)
	case req.Limit != nil:
		err = s.limit(*req.Limit)
	case req.Clone != nil:
		answer.Damaged, err = s.clone(*req.Clone)
	case req.Compare != nil:
		answer.Changes = s.compare(*req.Compare)
	}

	if err != nil {
		answer.Error = err.Error()
		answer.Final = isFinal(err)
	}
	return answer
}

// isFinal reports whether an operation would fail again in a new epoch.
func isFinal(err error) bool {
	return errors.Is(err, undo.ErrNotFound) ||
		errors.Is(err, undo.ErrDamaged) ||
		errors.Is(err, undo.ErrNoRoom)
}

func (s *server) cut(req Cut) error {
	run, err := s.prepareCut(req)
	if err != nil {
		return err
	}
	return run()
}

func (s *server) prepareCut(req Cut) (run func() error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	devices, err := s.devices(req.Devices)
	if err != nil {
		return nil, err
	}

	first := req.Devices[0]
	cut := func() error { return mirror.Cut(req.ID, devices...) }
	return s.copies[first.Volume].operations.once(first.Epoch, req.ID, cut), nil
}

func (s *server) revert(req Revert) error {
	run, err := s.prepareRevert(req)
	if err != nil {
		return err
	}
	return run()
}

func (s *server) prepareRevert(req Revert) (run func() error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	running, device, err := s.device(req.Device)
	if err != nil {
		return nil, err
	}

	revert := func() error {
		err := device.Revert(req.Target, req.Fallback)
		if err != nil && !isFinal(err) {
			device.End(err) // the attempt can only be repeated in a new epoch
		}
		return err
	}
	return running.operations.once(req.Device.Epoch, req.Attempt, revert), nil
}

func (s *server) verify(req Revert) error {
	s.mu.Lock()
	_, device, err := s.device(req.Device)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return device.VerifySnapshot(req.Target)
}

func (s *server) deleteSnapshot(ref SnapshotRef) error {
	s.mu.Lock()
	running := s.copies[ref.Volume]
	s.mu.Unlock()
	if running == nil {
		return mirror.ErrClosed
	}

	err := running.copy.DeleteSnapshot(ref.ID)
	if errors.Is(err, undo.ErrNotFound) {
		return nil
	}
	return err
}

func (s *server) trimmable(ref DeviceRef) ([]mirror.Range, error) {
	s.mu.Lock()
	_, device, err := s.device(ref)
	s.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return device.Trimmable(), nil
}
