package process

import (
	"errors"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// A Hold takes or releases the snapshot of a backup; see mirror.Hold.
//
// The agent follows each start with an end, even if the start has failed or has not been answered.
// The end has no answer. A hold also ends with the agent's connection.
type Hold struct {
	ID      string      `json:"id"` // of the snapshot
	End     bool        `json:"end,omitempty"`
	Devices []DeviceRef `json:"devices,omitempty"` // of a start
	// Paused takes the snapshot in the pause of the JointCut with the same ID, and ends that.
	Paused bool `json:"paused,omitempty"`
}

// A Clone calls mirror.Copy.Clone for the snapshot of a Hold.
type Clone struct {
	Snapshot SnapshotRef `json:"snapshot"`
	Dir      string      `json:"dir"` // receives the image
}

// Held answers the start of a Hold.
type Held struct {
	Time      time.Time          `json:"time"`
	Positions []changes.Position `json:"positions"` // in the order of the devices
}

// A Comparison calls mirror.Copy.Changes.
type Comparison struct {
	Volume string           `json:"volume"`
	A      changes.Position `json:"a"`
	B      changes.Position `json:"b"`
}

// A holdSet has the holds of one connection. Only its serveAgent goroutine uses it.
type holdSet struct {
	server *server
	agent  *agentConn
	ends   map[string]chan struct{} // by snapshot ID; closed to end the hold
}

func newHoldSet(s *server, agent *agentConn) *holdSet {
	return &holdSet{server: s, agent: agent, ends: map[string]chan struct{}{}}
}

// handle starts or ends a hold. It does not wait for the disk: the hold's goroutine answers.
func (h *holdSet) handle(id uint64, req Hold) {
	end, started := h.ends[req.ID]
	switch {
	case req.End && started:
		delete(h.ends, req.ID)
		close(end)
	case req.End:
	case started:
		h.answer(Event{ID: id, Error: "the snapshot is already held"})
	default:
		end = make(chan struct{})
		h.ends[req.ID] = end
		go h.run(id, req, end)
	}
}

// endAll ends all holds after the connection has ended.
func (h *holdSet) endAll() {
	for _, end := range h.ends {
		close(end)
	}
}

func (h *holdSet) answer(event Event) {
	_ = h.agent.send(event) // an error ends the connection, and so all holds
}

// run takes a snapshot, and keeps it until end is closed.
func (h *holdSet) run(id uint64, req Hold, end <-chan struct{}) {
	hold, err := h.server.hold(req)
	if err != nil {
		h.answer(Event{ID: id, Error: err.Error()})
		return
	}
	defer hold.Release()

	h.answer(Event{ID: id, Held: &Held{Time: hold.Time, Positions: hold.Positions}})
	<-end
}

func (s *server) hold(req Hold) (*mirror.Hold, error) {
	s.mu.Lock()
	devices, err := s.devices(req.Devices)
	if err != nil {
		s.mu.Unlock()
		return nil, err
	}
	first := s.copies[req.Devices[0].Volume]
	s.mu.Unlock()

	if !req.Paused {
		return mirror.NewHold(req.ID, devices...)
	}

	pause, err := first.takePause(req.ID)
	if err != nil {
		return nil, err
	}
	return pause.Hold(req.ID)
}

func (s *server) clone(req Clone) (damaged []int64, err error) {
	s.mu.Lock()
	running := s.copies[req.Snapshot.Volume]
	s.mu.Unlock()
	if running == nil {
		return nil, mirror.ErrCloneStopped
	}

	err = running.copy.Clone(req.Snapshot.ID, mirror.Dir(req.Dir))
	return running.copy.DamagedIn(req.Snapshot.ID), err
}

// devices returns the devices of a snapshot. The caller holds s.mu.
func (s *server) devices(refs []DeviceRef) ([]*mirror.Device, error) {
	if len(refs) == 0 {
		return nil, errors.New("the request names no volume")
	}

	var devices []*mirror.Device
	for _, ref := range refs {
		_, device, err := s.device(ref)
		if err != nil {
			return nil, err
		}
		devices = append(devices, device)
	}
	return devices, nil
}

// compare returns nil if the changes are unknown.
func (s *server) compare(req Comparison) *changes.Set {
	s.mu.Lock()
	running := s.copies[req.Volume]
	s.mu.Unlock()
	if running == nil {
		return nil
	}
	return running.copy.Changes(req.A, req.B)
}
