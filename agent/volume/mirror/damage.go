package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// locateTimeout limits one search for the users of damaged blocks.
	locateTimeout = 10 * time.Minute
	// repairDelay is how long a search waits for a mirror to repair a block that has just been listed.
	repairDelay = time.Second
	// A search is repeated after minLocatePause, or after locateIdleRatio times its duration.
	minLocatePause  = 2 * time.Second
	locateIdleRatio = 20
	// locateRetry is how often a search that has failed is repeated while the volume is idle.
	locateRetry = 10 * time.Minute
)

var errDamageServed = errors.New("its Pods are restarted, because they may have read a damaged block before its repair")

// A location is the result of a search for the users of a primary's damaged blocks.
type location struct {
	report damage.Report

	// The search is out of date if any of these fields differs from the copy's status. Every deletion of
	// a file changes written.
	blocks  int64
	offsets []int64
	epoch   uint64
	written uint64

	notBefore time.Time // the earliest time for the next search
	retryAt   time.Time // zero unless the search has failed
	erased    bool      // the journal was erased, and the offsets have not changed since
}

// isDue reports whether a primary needs another search.
func (l location) isDue(status mirrorstate.Status, now time.Time) bool {
	if now.Before(l.notBefore) {
		return false
	}
	if !l.retryAt.IsZero() && now.After(l.retryAt) {
		return true
	}

	sameBlocks := l.blocks == status.Damage.Blocks && slices.Equal(l.offsets, status.Damage.Offsets)
	sameData := l.epoch == status.Epoch && l.written == status.Written
	return !sameBlocks || !sameData
}

func isDamagedPrimary(status mirrorstate.Status) bool {
	return status.Epoch != 0 && status.Damage.Blocks > 0
}

// noteDamage wakes locateDamage, unless the node has no damaged volume. The caller holds s.mu.
func (s *Supervisor) noteDamage() {
	maps.DeleteFunc(s.located, func(id string, _ location) bool { return s.copies != nil && !isDamagedPrimary(s.copies[id]) })

	for _, status := range s.copies {
		if isDamagedPrimary(status) {
			s.damaged.Notify()
			return
		}
	}
}

// locateDamage finds the users of the primaries' damaged blocks, until ctx is done.
func (s *Supervisor) locateDamage(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.damaged.C():
		}

		for _, id := range s.dueForSearch() {
			s.updateLocation(ctx, id)
		}
	}
}

func (s *Supervisor) dueForSearch() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, status := range s.copies {
		if isDamagedPrimary(status) && s.located[id].isDue(status, time.Now()) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (s *Supervisor) statusOf(id string) mirrorstate.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.copies[id]
}

// updateLocation searches one volume. Like findFiles, it reads the exported device.
func (s *Supervisor) updateLocation(ctx context.Context, id string) {
	if len(s.statusOf(id).Mirrors) > 0 {
		sleep(ctx, repairDelay)
	}
	status := s.statusOf(id)
	if !isDamagedPrimary(status) {
		return
	}

	start := time.Now()
	found := status.Damage
	report, inJournal, err := locate(ctx, process.DevicePath(s.cfg.RunDir, id, status.Epoch), found.Offsets)
	report.Unnamed = report.Unnamed || found.Blocks > int64(len(found.Offsets))

	next := location{report: report, blocks: found.Blocks, offsets: found.Offsets, epoch: status.Epoch, written: status.Written}
	next.notBefore = time.Now().Add(max(minLocatePause, locateIdleRatio*time.Since(start)))
	if err != nil {
		next.retryAt = time.Now().Add(locateRetry)
	}

	s.mu.Lock()
	previous := s.located[id]
	s.mu.Unlock()

	// Erasing is a write, and so causes another search.
	next.erased = previous.erased && slices.Equal(previous.offsets, found.Offsets)
	if inJournal && !next.erased {
		next.erased = s.eraseJournal(id, status.Epoch)
	}

	s.mu.Lock()
	s.located[id] = next
	s.mu.Unlock()

	isNew := previous.blocks == 0 || !slices.Equal(report.Items(), previous.report.Items())
	if isNew && ctx.Err() == nil {
		s.log.Warn("a volume has blocks that do not match their checksums",
			"volume", id, "blocks", found.Blocks, "affected", report.Items(), "err", err)
	}
	if !report.Equal(previous.report) {
		s.report.Notify()
	}
}

// eraseJournal ends the damage of a mounted volume's journal. The kernel has its content in memory.
func (s *Supervisor) eraseJournal(id string, epoch uint64) (erased bool) {
	s.mu.Lock()
	m := s.mounts[id]
	s.mu.Unlock()
	if m == nil {
		return false
	}

	m.busy.Lock()
	defer m.busy.Unlock()
	if err := m.dir(epoch).EraseJournal(); err != nil {
		s.log.Debug("cannot erase a damaged journal", "volume", id, "err", err)
		return false
	}
	s.log.Info("erased a damaged journal", "volume", id)
	return true
}

// discardServedDamage ends an epoch in which the Pods may have read a block before its repair. That
// restarts them on a new mount. The caller holds m.busy.
func (m *mount) discardServedDamage(ctx context.Context, status mirrorstate.Status) {
	// Save the writes without fsync. On a full disk, that could wait forever.
	if dir := m.dir(status.Epoch); dir.Exists() && !status.Full {
		_ = dir.Sync() // the device ends the epoch itself rather than store the damage again
	}

	endErr := m.operate(ctx, status.Epoch, process.OpEnd)
	m.setUnmounted(errors.Join(errDamageServed, endErr))
}

// locate finds the users of the damaged blocks at some offsets of a device. After an error, the Report
// says that they are unknown.
func locate(ctx context.Context, device string, offsets []int64) (report damage.Report, inJournal bool, err error) {
	if len(offsets) == 0 {
		return damage.Report{}, false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()

	owners, err := blockdev.OwnersOf(ctx, device, offsets, damage.MaxFiles)
	if err != nil {
		return damage.Report{Unnamed: true}, false, err
	}

	report = damage.Report{Metadata: owners.Metadata || owners.Journal, Unnamed: owners.Partial, Unused: owners.Unused}
	for _, f := range owners.Files {
		path, visible := strings.CutPrefix(f.Path, podDirectory)
		switch {
		case !visible:
			report.Metadata = true
		case len(report.Files) == damage.MaxFiles, len(path) >= maxDamagedPath:
			report.Unnamed = true
		default:
			report.Files = append(report.Files, damage.File{Path: damage.CleanPath(path), UID: f.UID, GID: f.GID, Changed: f.Changed})
		}
	}
	return report, owners.Journal, nil
}

// maxDamagedPath limits the size of a Report. A longer path could not be passed to a command either.
const maxDamagedPath = 4096

// checkResults describes what a copy's checksums have revealed. The caller holds s.mu.
func (s *Supervisor) checkResults(id string, status mirrorstate.Status) storage.CheckResults {
	results := storage.CheckResults{
		LastScrub:     status.Scrubbed,
		DamagedBytes:  status.Damage.Blocks * mirrorstate.SumSize,
		RepairedBytes: status.Damage.Repaired * mirrorstate.SumSize,
		LastRepair:    status.Damage.RepairedAt,
	}
	if isDamagedPrimary(status) {
		results.Affected = s.located[id].report
	}
	return results
}

// KnownDamage returns the damage that a volume is known to have, for a backup that reads the files that
// its Pods use. Such a backup verifies nothing itself.
func (s *Supervisor) KnownDamage(id string) damage.Report {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !isDamagedPrimary(s.copies[id]) {
		return damage.Report{}
	}
	if found, ok := s.located[id]; ok {
		return found.report
	}
	return damage.Report{Unnamed: true}
}

// An export is a snapshot that is being read.
type export struct {
	data   *os.File // the directory that the Pods saw
	device *os.File
	// damage returns the damage among the blocks that have been read.
	damage func(context.Context) (damage.Report, error)
}

// damageOfRead returns the damage among the blocks that a read has returned. device is its export.
func (s *Supervisor) damageOfRead(ctx context.Context, r *activeRead, device *os.File) (damage.Report, error) {
	askCtx, cancel := context.WithTimeoutCause(ctx, readRequestTimeout, errReadTimeout)
	defer cancel()
	answer, err := r.client.ask(askCtx, process.Request{Read: &process.Read{Name: r.name, ListDamaged: true}})
	if err != nil {
		return damage.Report{}, fmt.Errorf("check the snapshot for damage: %w", err)
	}
	if len(answer.Damaged) == 0 {
		return damage.Report{}, nil
	}

	// The export has no path any more. The link has this process's ID as /proc knows it.
	self, err := os.Readlink("/proc/self")
	if err != nil {
		return damage.Report{}, err
	}
	return s.locateOrWarn(ctx, "/proc/"+self+"/fd/"+strconv.Itoa(int(device.Fd())), answer.Damaged), ctx.Err()
}

// locateOrWarn is like locate, but logs the error.
func (s *Supervisor) locateOrWarn(ctx context.Context, device string, offsets []int64) damage.Report {
	report, _, err := locate(ctx, device, offsets)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("cannot name the files with damaged blocks in a snapshot", "blocks", len(offsets), "err", err)
	}
	return report
}

// A damageError is the failure to read a file system that has damaged blocks. ext4 refuses metadata
// that does not match its own checksums.
type damageError struct {
	err error
}

func (e damageError) Error() string {
	return e.err.Error() + "; the volume has damaged blocks that no other copy could repair"
}

func (e damageError) Unwrap() error { return e.err }

func (damageError) Remedy() string {
	return `run "skein status" to see how to restore the data; if it reports no damage, skein has replaced the blocks, so try again`
}

// explainByDamage returns a damageError if damaged blocks can be the cause of err, which may be nil.
func explainByDamage(err error, damaged []int64) error {
	if len(damaged) == 0 || !blockdev.IsCorruption(err) {
		return err
	}
	return damageError{err: err}
}
