// Package backup owns when the data of claims is backed up by itself: it has the node of each
// volume make a backup when one is due, and writes down what came of it. How a backup is made it
// leaves to the node; what people say of times and places is read by agent/object/storage/backup.
package backup

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Runner has nodes make backups.
type Runner interface {
	// RunBackup has a node make a backup of its volume. Asked again with the same ID it makes no
	// other. Its errors are for people.
	RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error)
}

// How often all claims are looked at, and how long after a failure a backup is tried again.
const (
	lookEvery  = 20 * time.Second
	firstRetry = time.Minute
	lastRetry  = time.Hour
)

// A Scheduler makes backups when they are due.
type Scheduler struct {
	*controller.Term
	runner Runner

	mu    sync.Mutex
	busy  map[string]bool // nodes: each makes one at a time, as it takes disk and processor time
	tried map[string]try  // by volume, since this leader leads
}

// A try is what failed last.
type try struct {
	due   time.Time
	count int
	again time.Time
}

// New returns a scheduler for one term.
func New(t *controller.Term, runner Runner) *Scheduler {
	return &Scheduler{Term: t, runner: runner, busy: map[string]bool{}, tried: map[string]try{}}
}

// Run makes backups until ctx ends. One that is being made then is broken off: the next leader
// makes it again.
func (s *Scheduler) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	for {
		if s.Format() >= storage.FormatVolumeCopies { // an older build may lead next
			s.look(ctx, &work)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// look begins the backups that are due.
func (s *Scheduler) look(ctx context.Context, work *sync.WaitGroup) {
	s.mu.Lock()
	busy := maps.Clone(s.busy) // a backup that ends during this look may still be read as due
	s.mu.Unlock()
	for _, row := range s.Store.List(object.KindPersistentVolumeClaim, "", "") {
		j, err := s.due(row.Key)
		if err != nil {
			s.Log.Warn("cannot tell when a claim is to be backed up", "claim", row.Key.Namespace+"/"+row.Key.Name, "err", err)
		}
		if j == nil || busy[j.node] || !s.begin(j) {
			continue
		}
		work.Go(func() {
			defer s.end(j)
			s.run(ctx, j)
		})
	}
}

// A job is a backup that is due.
type job struct {
	key    state.Key // of the claim
	plan   *backup.Plan
	broken error // why there is no plan
	node   string
	source *skeinv1.BackupSource
	due    time.Time
	missed int
}

// due returns the backup of a claim that is due now, nil if none is.
func (s *Scheduler) due(key state.Key) (*job, error) {
	plan, broken := object.BackupPlanOf(s.Store, key.Namespace, key.Name)
	if broken == nil && (plan == nil || plan.Schedule == nil) {
		return nil, nil
	}
	claim, _, err := read[corev1.PersistentVolumeClaim](s, key)
	if err != nil || claim == nil || claim.Spec.VolumeName == "" || claim.DeletionTimestamp != nil {
		return nil, err
	}
	volume, _, err := read[corev1.PersistentVolume](s, state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if err != nil || volume == nil || !storage.IsOwnVolume(volume) || volume.Annotations[storage.AnnotationVolumeNew] != "" {
		return nil, err
	}
	j := &job{key: key, plan: plan, broken: broken, node: storage.VolumeNode(volume)}
	if j.source, err = object.BackupSource(claim, volume); err != nil {
		return nil, err
	}
	recorded, err := object.VolumeStateOf(s.Store, volume)
	if err != nil {
		return nil, err
	}
	last := recorded.Backup
	now := s.Now()
	if broken != nil {
		j.due = now
	} else if j.due, _, j.missed = plan.Due(last.Due, now); j.due.IsZero() {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.tried[volume.Name]; time.Now().Before(t.again) && (t.due.Equal(j.due) || last.Due.IsZero() || broken != nil) {
		return nil, nil
	}
	return j, nil
}

// read returns an object, nil if it is not there.
func read[T any](s *Scheduler, key state.Key) (*T, uint64, error) {
	row, there := s.Store.Get(key)
	if !there {
		return nil, 0, nil
	}
	obj, err := object.Decode[T](row)
	return obj, row.Version, err
}

func (s *Scheduler) begin(j *job) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy[j.node] {
		return false
	}
	s.busy[j.node] = true
	return true
}

func (s *Scheduler) end(j *job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.busy, j.node)
}

// run makes one backup and writes down what came of it.
func (s *Scheduler) run(ctx context.Context, j *job) {
	made, err := s.make(ctx, j)
	if ctx.Err() != nil {
		return
	}
	volume := j.source.GetVolume()
	s.mu.Lock()
	if t := s.tried[volume]; err == nil {
		delete(s.tried, volume)
	} else {
		pause := min(firstRetry<<min(t.count, 10), lastRetry)
		s.tried[volume] = try{due: j.due, count: t.count + 1, again: time.Now().Add(pause)}
	}
	s.mu.Unlock()
	if werr := s.note(ctx, j, made, err); werr != nil && ctx.Err() == nil {
		s.Log.Warn("what came of a backup is not written down", "volume", volume, "err", werr)
	}
}

func (s *Scheduler) make(ctx context.Context, j *job) (*skeinv1.StoredBackup, error) {
	if j.broken != nil {
		return nil, j.broken
	}
	target, err := object.BackupTarget(s.Store, s.Sealer, j.plan, j.key.Namespace, j.key.Name)
	if err != nil {
		return nil, err
	}
	out, err := s.runner.RunBackup(ctx, j.node, &skeinv1.StoreVolumeRequest{Source: j.source, Target: target, Id: backup.ID(j.due), KeepMs: j.plan.Keep.Milliseconds()})
	if err != nil {
		return nil, err
	}
	for _, notice := range out.GetNotices() {
		s.Log.Warn("a backup was made, but", "volume", j.source.GetVolume(), "notice", notice)
	}
	return out.GetBackup(), nil
}

// note writes what came of a backup on the volume and the claim, and tells events.
func (s *Scheduler) note(ctx context.Context, j *job, made *skeinv1.StoredBackup, failure error) error {
	return s.Step(ctx, j.key, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		release, err := s.TakeTurn(ctx)
		if err != nil {
			return 0, err
		}
		defer release()
		return 0, s.write(ctx, j, made, failure)
	})
}

func (s *Scheduler) write(ctx context.Context, j *job, made *skeinv1.StoredBackup, failure error) error {
	volume, _, err := read[corev1.PersistentVolume](s, state.Key{Kind: object.KindPersistentVolume, Name: j.source.GetVolume()})
	if err != nil || volume == nil {
		return err
	}
	claim, version, err := read[corev1.PersistentVolumeClaim](s, j.key)
	if err != nil || claim == nil || claim.Spec.VolumeName != volume.Name {
		return err
	}
	recorded, err := object.VolumeStateOf(s.Store, volume)
	if err != nil {
		return err
	}
	status := &recorded.Backup
	var events []controller.Event
	tell := func(kind, reason, text string) {
		events = append(events, controller.NewEvent(controller.AboutObject(claim), kind, reason, text))
	}
	if failure != nil {
		status.Fail(failure, s.Now())
		tell(corev1.EventTypeWarning, "BackupFailed", failure.Error())
	} else {
		if j.missed > 0 {
			tell(corev1.EventTypeWarning, "BackupMissed", fmt.Sprintf("%d times for a backup have passed without one; the data is of now", j.missed))
		}
		tell(corev1.EventTypeNormal, "BackedUp", "made backup "+made.GetId())
		*status = backup.Status{Due: j.due, ID: made.GetId(), Bytes: made.GetSize()}
	}
	status.Tell(claim, s.Now())
	ops, err := object.PutVolumeState(s.Store, s.Format(), volume, recorded)
	if err != nil {
		return err
	}
	told, err := object.Put(claim, version)
	if err != nil {
		return err
	}
	if _, err := s.Commit(ctx, append(ops, told)); err != nil {
		return err
	}
	s.Events.Add(events...)
	return nil
}
