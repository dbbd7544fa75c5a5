package projectcopies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// persistInterval is how often the remaining lifetime is stored. A change of leader extends a
	// copy's life by at most that much.
	persistInterval = 10 * time.Minute
	// maxDrift is how far the displayed time of expiry may be off before it is corrected.
	maxDrift = time.Minute
	// abandonDelay is how long a node has to notice that the transfer of a pending volume has ended.
	// If it completed the volume after the deletion, nothing would remove it.
	abandonDelay = time.Minute
	// stepInterval is the time between the steps of a removal, and between retries.
	stepInterval = time.Second
	// errorInterval replaces stepInterval after an error.
	errorInterval = 10 * time.Second
)

// A Term maintains the copies during one term of leadership.
type Term struct {
	*Server
	timers map[types.UID]*timers // by ProjectCopy
}

// timers holds readings of the monotonic clock for one copy.
type timers struct {
	expiryID  string
	deadline  time.Time
	abandoned map[string]time.Time // when a pending volume was first seen without a transfer, by ID
	emptied   time.Time            // when the copy's objects were first found to be gone
}

// NewTerm returns a Term, whose timers start at its first Sync.
func (s *Server) NewTerm() *Term { return &Term{Server: s, timers: map[types.UID]*timers{}} }

// Run maintains the copies until ctx is done. It is a consensus.Duty. No timer runs while there is no
// copy.
func (s *Server) Run(ctx context.Context, _ uint64) error {
	watch := s.Cfg.Consensus.Store().Changed(
		state.Selector{Kind: cluster.KindProjectCopy}, state.Selector{Kind: object.KindNamespace}, state.Selector{Kind: object.KindSite},
	)
	defer watch.Close()

	term := s.NewTerm()
	for {
		delay, err := term.Sync(ctx, time.Now())
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot maintain the copies of projects", "err", err)
		}

		var next <-chan time.Time
		if delay > 0 {
			next = time.After(delay)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-next:
		}
	}
}

// Sync takes the next step for each copy, and returns when to call it again, or 0 if there is no copy.
// now is a reading of the monotonic clock.
func (t *Term) Sync(ctx context.Context, now time.Time) (time.Duration, error) {
	var errs []error
	var delays []time.Duration
	seen := map[types.UID]bool{}

	for _, row := range t.Cfg.Consensus.Store().List(cluster.KindProjectCopy, "", "") {
		seen[types.UID(row.UID)] = true

		delay, err := t.syncCopy(ctx, row.Key.Name, now)
		if err != nil {
			errs = append(errs, fmt.Errorf("project %s: %w", row.Key.Name, err))
			delay = errorInterval
		}
		delays = append(delays, delay)
	}
	maps.DeleteFunc(t.timers, func(uid types.UID, _ *timers) bool { return !seen[uid] })

	if len(delays) == 0 {
		return 0, nil
	}

	return slices.Min(delays), errors.Join(errs...)
}

func (t *Term) syncCopy(ctx context.Context, project string, now time.Time) (time.Duration, error) {
	idle := t.tryLock(project) == nil
	if idle {
		defer t.unlock(project)
	}

	record, _, err := object.ProjectCopyOf(t.Cfg.Consensus.Store(), project)
	if err != nil || record == nil {
		return stepInterval, err
	}

	clock := t.timersOf(record, now)
	if !idle { // it is being filled
		return stepInterval, nil
	}

	if err := t.discardAbandoned(ctx, record, clock, now); err != nil {
		return 0, err
	}

	row, exists := t.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: project})
	if exists && row.UID != record.NamespaceUID { // admission prevents this
		return stepInterval, t.Store.Previews().ForgetCopy(ctx, record)
	}
	if err := t.recordHosts(ctx, record); err != nil {
		return 0, err
	}
	if !exists || record.Expired {
		return stepInterval, t.remove(ctx, record, clock, now)
	}

	delay, err := t.countDown(ctx, record, clock.deadline.Sub(now))
	if len(record.Pending) > 0 {
		delay = stepInterval
	}

	return delay, err
}

// timersOf returns the timers of a copy. It starts them if the copy or its lifetime is new to t.
func (t *Term) timersOf(record *cluster.ProjectCopy, now time.Time) *timers {
	clock := t.timers[record.UID]
	if clock == nil {
		clock = &timers{abandoned: map[string]time.Time{}}
		t.timers[record.UID] = clock
	}

	if expiry := record.Expiry; expiry != nil && expiry.ID != clock.expiryID {
		clock.expiryID = expiry.ID
		clock.deadline = now.Add(expiry.Remaining)
	}

	return clock
}

// countDown stores the time that a copy has left, and marks the copy as expired once there is none.
func (t *Term) countDown(ctx context.Context, record *cluster.ProjectCopy, left time.Duration) (time.Duration, error) {
	if record.Expiry == nil {
		return persistInterval, nil
	}

	at := t.Cfg.Now().Add(left)
	drifted := at.Sub(record.Expiry.At.Time).Abs() > maxDrift
	if left > 0 && !drifted && record.Expiry.Remaining-left < persistInterval {
		return min(left, persistInterval-(record.Expiry.Remaining-left)), nil
	}

	expired := false
	err := t.Store.Previews().UpdateCopy(ctx, record.Name, func(current *cluster.ProjectCopy) bool {
		expired = false
		if current.Expiry == nil || current.Expiry.ID != record.Expiry.ID { // a user has just extended it
			return false
		}

		expired = left <= 0
		current.Expired = expired
		current.Expiry.Remaining = max(0, left)
		if drifted {
			current.Expiry.At = metav1.NewTime(at).Rfc3339Copy()
		}
		return true
	})
	if err == nil && expired {
		t.Cfg.Duties.RecordEvent(&corev1.Event{
			InvolvedObject: corev1.ObjectReference{Kind: object.KindNamespace, APIVersion: "v1", Name: record.Name},
			Type:           corev1.EventTypeNormal, Reason: "CopyExpired",
			Message: "the copy of " + record.Source + " has expired; its objects, volumes and images are being deleted",
		})
	}

	return min(max(left, stepInterval), persistInterval), err
}

// discardAbandoned makes the nodes delete the volumes of transfers that have failed, or whose leader was
// lost. The caller has locked the copy, so none of its transfers is running.
func (t *Term) discardAbandoned(ctx context.Context, record *cluster.ProjectCopy, clock *timers, now time.Time) error {
	for _, pending := range record.Pending {
		since, seen := clock.abandoned[pending.ID]
		if !seen {
			clock.abandoned[pending.ID] = now
		}
		if !seen || now.Sub(since) < abandonDelay {
			continue
		}

		// This skips a volume that was bound after all.
		restore := volumeops.Restore{Namespace: record.Name, Node: pending.Node, Volumes: []volumeops.RestoredVolume{{Claim: pending.Claim, ID: pending.ID}}}
		if err := t.Store.Volumes().DiscardRestored(ctx, restore); err != nil {
			return err
		}

		err := t.Store.Previews().UpdateCopy(ctx, record.Name, func(current *cluster.ProjectCopy) bool {
			current.Pending = slices.DeleteFunc(current.Pending, func(p cluster.PendingVolume) bool { return p.ID == pending.ID })
			return true
		})
		if err != nil {
			return err
		}
		delete(clock.abandoned, pending.ID)
	}

	return nil
}

// remove takes the next steps in removing a copy that has expired, or whose namespace a user has
// deleted. Each step can be repeated, and the record goes last.
func (t *Term) remove(ctx context.Context, record *cluster.ProjectCopy, clock *timers, now time.Time) error {
	if done, err := t.Store.Previews().RemoveCopyObjects(ctx, record); err != nil || !done {
		return err
	}
	if clock.emptied.IsZero() {
		clock.emptied = now
	}

	if err := t.Store.Previews().RemoveCopyVolumes(ctx, record); err != nil {
		return err
	}

	if record.Expiry != nil {
		if err := t.images.RemoveProjectImages(ctx, record.Name, record.Images); err != nil {
			return err
		}

		done, err := t.removeCertificates(ctx, record)
		if err != nil || !done && now.Sub(clock.emptied) < certificateTimeout {
			return err
		}
	}

	if len(record.Pending) > 0 {
		return nil
	}

	return t.Store.Previews().ForgetCopy(ctx, record)
}
