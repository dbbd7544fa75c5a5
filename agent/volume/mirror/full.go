package mirror

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const (
	// fullPoll is how often a node with a full copy checks what that holds up.
	fullPoll = 500 * time.Millisecond
	// freeInterval is how often such a node tries to free space.
	freeInterval = 15 * time.Second
	// endDelay is how long an unmount, or a Pod after its grace period, may wait for a full volume.
	// Writes to allocated blocks still succeed, so either may finish without room.
	endDelay = 5 * time.Second
)

// watchFull frees space while a copy is full, and ends the waits that keep a Pod from stopping or a
// volume from being unmounted. It runs until ctx is done, and does no I/O on the volumes.
func (s *Supervisor) watchFull(ctx context.Context) {
	var freedAt time.Time
	var blockedSince map[process.DeviceRef]time.Time
	for {
		devices, anyFull := s.fullDevices()
		blockedSince = s.endWaits(ctx, devices, blockedSince)

		var again <-chan time.Time
		if anyFull || len(devices) > 0 {
			again = time.After(fullPoll)
		}
		if anyFull && s.cfg.FreeSpace != nil && time.Since(freedAt) >= freeInterval {
			freedAt = time.Now()
			s.cfg.FreeSpace()
		}

		select {
		case <-ctx.Done():
			return
		case <-s.filled.C():
		case <-again:
		}
	}
}

// fullDevices returns the devices of the full primaries, and whether any copy lacks room. That of
// a preview does not count.
func (s *Supervisor) fullDevices() (devices []process.DeviceRef, anyFull bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, status := range s.copies {
		exhausted := s.mounts[id] != nil && s.mounts[id].exhausted
		lacksRoom := status.Full || exhausted
		if lacksRoom && !s.assigned[id].Room.Preview {
			anyFull = true
		}
		if waitsForRoom(status) {
			devices = append(devices, process.DeviceRef{Volume: id, Epoch: status.Epoch})
		}
	}
	return devices, anyFull
}

// waitsForRoom reports whether the writes to a volume's device may be waiting for room on this node.
func waitsForRoom(status mirrorstate.Status) bool { return status.Full && status.Epoch != 0 }

// endWaits ends the epochs of the devices that have held something up for too long. Their I/O then
// fails, as after a power failure. It takes and returns the times at which the devices began to.
func (s *Supervisor) endWaits(ctx context.Context, devices []process.DeviceRef, previous map[process.DeviceRef]time.Time) map[process.DeviceRef]time.Time {
	blockedSince := map[process.DeviceRef]time.Time{}
	for _, device := range devices {
		grace, blocked := s.holdsUp(ctx, device)
		if !blocked {
			continue
		}

		since, known := previous[device]
		if !known {
			since = time.Now()
		}
		blockedSince[device] = since
		if time.Since(since) < grace+endDelay {
			continue
		}

		end := &process.DeviceOp{Volume: device.Volume, Epoch: device.Epoch, Op: process.OpEnd}
		if s.call(ctx, process.Request{Device: end}) == nil { // otherwise the next poll tries again
			s.log.Warn("discarding the writes that wait for room, to stop a Pod or unmount its volume", "volume", device.Volume)
		}
	}
	return blockedSince
}

// holdsUp reports whether a full device may keep a Pod from stopping or its volume from being
// unmounted. grace is how long that may take anyway.
func (s *Supervisor) holdsUp(ctx context.Context, device process.DeviceRef) (grace time.Duration, blocked bool) {
	id := device.Volume

	s.mu.Lock()
	mount := s.mounts[id]
	unmounting := s.unmounting
	_, deleted := s.deleted[id]
	leaving := deleted || !s.assigned[id].Release.IsZero()
	s.mu.Unlock()

	// A copy stays full in its next epoch, but nothing waits for it until it is attached again.
	if mount == nil || !mount.isAttached(device.Epoch) {
		return 0, false
	}
	if unmounting || leaving && mount.isUnused(ctx) {
		return 0, true
	}
	return s.cfg.Pods.VolumeStopping(id)
}

// isAttached reports whether the volume is mounted in an epoch, or is being formatted or mounted.
func (m *mount) isAttached(epoch uint64) bool {
	return m.attachedEpoch.Load() == epoch || m.dir(epoch).Exists()
}

func (m *mount) isUnused(ctx context.Context) bool {
	used, err := m.supervisor.cfg.Pods.VolumeUsed(ctx, m.id)
	return !used && err == nil
}

// isAbandoned reports whether a volume's claim is deleted and no Pod uses it.
func (m *mount) isAbandoned(ctx context.Context) bool {
	m.supervisor.mu.Lock()
	_, deleted := m.supervisor.deleted[m.id]
	m.supervisor.mu.Unlock()

	return deleted && m.isUnused(ctx)
}

// WaitedForRoom reports whether writes to a volume may have waited for room at or after a time.
func (s *Supervisor) WaitedForRoom(id string, since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	mount := s.mounts[id]
	return waitsForRoom(s.copies[id]) || mount != nil && mount.fullUntil.After(since)
}

// noteWaits records that the primaries among s.copies that are full have waited until now. The caller
// holds s.mu, and is about to replace s.copies.
func (s *Supervisor) noteWaits() {
	for id, mount := range s.mounts {
		if waitsForRoom(s.copies[id]) {
			mount.fullUntil = time.Now()
		}
	}
}
