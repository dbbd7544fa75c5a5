package copy

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Intervals between successful transfers.
const (
	initialDelay = 15 * time.Second // after a volume is created or the agent starts
	interval     = storage.DefaultSyncInterval
	moveInterval = 5 * time.Second // during a move

	// largeVolumeInterval applies above manyFiles, because scanning such a volume is slow.
	largeVolumeInterval = 10 * time.Minute
	manyFiles           = 50_000

	// hookIntervalFactor is the minimum ratio of the interval between transfers to the time spent
	// in hooks. Hooks extend the interval to at most maxHookInterval.
	hookIntervalFactor = 20
	maxHookInterval    = 25 * time.Minute
)

// Delays after failed transfers. The limits on doublings keep the shifts from overflowing.
const (
	// shortRetry applies to a volume without data, and to the first maxShortRetries failures in a
	// row if the error is transient.
	shortRetry      = 10 * time.Second
	maxShortRetries = 5

	// finalRetry is the initial backoff for the final transfer of a move.
	finalRetry        = 50 * time.Millisecond
	maxFinalDoublings = 10

	minBackoff   = time.Minute
	maxBackoff   = 10 * time.Minute
	maxDoublings = 4

	// transientGrace is how long a transient failure lasts before it is reported.
	transientGrace = 10 * time.Minute
)

// observe compares the members with those of the previous call, and makes a transfer due if the
// change requires one.
func (j *job) observe(members []member) {
	move := j.phaseOf(members)
	phaseChanged := move != j.seenPhase
	if phaseChanged {
		j.finalReports = nil
	}

	moveAdvanced := phaseChanged && move.moving
	if moveAdvanced || j.outdated(members) || j.intervalChanged(members) {
		j.due = time.Now()
	}

	j.seenMembers = members
	j.seenPhase = move
}

// outdated reports whether the target node has lost a replica, or a member that had no data at the
// last transfer now has data.
func (j *job) outdated(members []member) bool {
	for i, m := range members {
		var before storage.NodeVolume
		if j.seenMembers != nil {
			before = j.seenMembers[i].volume
		}

		newlyLost := slices.Contains(m.volume.Lost, j.node) && !slices.Contains(before.Lost, j.node)
		gainedData := j.completed && before.New && !m.volume.New
		if newlyLost || gainedData {
			return true
		}
	}
	return false
}

// intervalChanged reports whether the next transfer was scheduled with an interval that no longer
// applies.
func (j *job) intervalChanged(members []member) bool {
	if j.seenMembers == nil || !j.completed {
		return false
	}
	return claimInterval(j.seenMembers) != claimInterval(members)
}

// claimInterval returns the interval that the claims of a group set, or 0 if they set none.
func claimInterval(members []member) time.Duration {
	return members[0].volume.Interval
}

// nextInterval returns the delay after a successful transfer.
func (j *job) nextInterval(members []member, result outcome) time.Duration {
	if j.phaseOf(members).moving {
		return moveInterval
	}
	return cmp.Or(claimInterval(members), defaultInterval(result))
}

// defaultInterval returns the delay after a transfer of volumes whose claims set no interval.
func defaultInterval(result outcome) time.Duration {
	var files int64
	for _, report := range result.reports {
		files += report.Replica.Files
	}

	delay := interval
	if files > manyFiles {
		delay = largeVolumeInterval
	}

	hookDelay := min(hookIntervalFactor*result.hooks, maxHookInterval)
	return max(delay, hookDelay)
}

// retryDelay returns the delay after a failure. The claims' interval limits it, except after
// replication.ErrFreeze, because each such attempt stalls the Pods.
func (j *job) retryDelay(members []member, err error) time.Duration {
	delay := j.backoff(j.phaseOf(members), err)

	limit := claimInterval(members)
	if limit > 0 && !errors.Is(err, replication.ErrFreeze) {
		return min(delay, limit)
	}
	return delay
}

func (j *job) backoff(move phase, err error) time.Duration {
	switch {
	case errors.Is(err, errUsed):
		return finalRetry // the last Pod is slow to exit
	case errors.Is(err, errAbsent):
		return shortRetry
	case move.stopping: // the Pods are waiting
		doublings := min(j.failures-1, maxFinalDoublings)
		return min(finalRetry<<doublings, moveInterval)
	case move.moving:
		return moveInterval
	case isTransient(err) && j.failures <= maxShortRetries:
		return shortRetry
	default:
		doublings := min(j.failures-1, maxDoublings)
		return min(minBackoff<<doublings, maxBackoff)
	}
}
