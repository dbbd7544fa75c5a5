package dirsnapshot

import (
	"context"
	"maps"
	"slices"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// refreshInterval is the age at which a base is refreshed.
	refreshInterval = 6 * time.Hour
	// recheckInterval follows a problem that may pass soon. It also follows the first read, because a new service
	// fills its directory after that.
	recheckInterval = 10 * time.Minute
)

// A base is a directory whose next snapshot should read only the changes.
type base struct {
	set    *skeinv1.DirectorySet
	number int                      // of the directory in set
	result *skeinv1.DirectoryResult // nil until it has been examined
	due    time.Time
	// isOnce means that the leader has not requested it, and that it continues an interrupted snapshot.
	isOnce bool
}

// setWanted replaces the requested bases, and returns their keys.
func (s *Service) setWanted(sets []*skeinv1.DirectorySet) map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	keys := map[string]bool{}
	for _, set := range sets {
		for i := range set.GetDirectories() {
			key, b := s.want(set, i)
			b.isOnce = false
			keys[key] = true
		}
	}
	maps.DeleteFunc(s.wanted, func(key string, b *base) bool { return !keys[key] && !b.isOnce })
	return keys
}

// want adds or updates a base. The caller holds s.mu.
func (s *Service) want(set *skeinv1.DirectorySet, number int) (key string, _ *base) {
	key = treeKey(set.GetNamespace(), set.GetDirectories()[number])
	if s.wanted[key] == nil {
		s.wanted[key] = &base{isOnce: true}
	}
	s.wanted[key].set = set
	s.wanted[key].number = number
	return key, s.wanted[key]
}

// continueLater has Run read the directories of a snapshot that has failed.
func (s *Service) continueLater(set *skeinv1.DirectorySet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range set.GetDirectories() {
		_, b := s.want(set, i)
		b.due = time.Time{}
	}
}

// noteResults records that the directories of a set have just been read.
func (s *Service) noteResults(set *skeinv1.DirectorySet, results []*skeinv1.DirectoryResult) {
	for i, result := range results {
		delay := refreshInterval
		if result.GetProblem() != "" {
			delay = recheckInterval
		}
		s.noteResult(treeKey(set.GetNamespace(), set.GetDirectories()[i]), result, delay)
	}
}

func (s *Service) noteResult(key string, result *skeinv1.DirectoryResult, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	b := s.wanted[key]
	if b == nil || b.isOnce {
		delete(s.wanted, key)
		return
	}
	b.result = &skeinv1.DirectoryResult{Name: result.GetName(), Problem: result.GetProblem(), Quiet: result.GetQuiet(), Shared: result.GetShared()}
	b.due = s.cfg.Now().Add(delay)
}

func (s *Service) describeBases(sets []*skeinv1.DirectorySet) (bases []*skeinv1.DirectoryBases, isBusy bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, set := range sets {
		examined := &skeinv1.DirectoryBases{Namespace: set.GetNamespace()}
		for _, d := range set.GetDirectories() {
			if b := s.wanted[treeKey(set.GetNamespace(), d)]; b != nil && b.result != nil {
				examined.Directories = append(examined.Directories, b.result)
			} else {
				isBusy = true
			}
		}
		bases = append(bases, examined)
	}
	return bases, isBusy
}

// nextBase returns a copy of the base that has been due for the longest time, or nil.
func (s *Service) nextBase() (key string, next *base) {
	s.mu.Lock()
	defer s.mu.Unlock()

	c := s.records.read()
	for _, candidate := range slices.Sorted(maps.Keys(s.wanted)) {
		b := *s.wanted[candidate]
		isDue := !b.due.After(s.cfg.Now()) && !c.isReverting(b.set.GetNamespace())
		if isDue && (next == nil || b.due.Before(next.due)) {
			key = candidate
			next = &b
		}
	}
	return key, next
}

// refresh reads the directory of a base. The caller has locked its namespace.
func (s *Service) refresh(ctx context.Context, key string, b *base, pace func()) error {
	t := s.records.read().Trees[key]
	isFirst := t == nil || !t.Measured

	m, refused, err := s.readBase(replication.WithPace(ctx, pace), b, pace)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		m = &member{Name: b.set.GetDirectories()[b.number].GetName(), Problem: validText(err)}
	}

	s.noteRefresh(key, m, refused, isFirst)
	return nil
}

// noteRefresh records the result of a refresh, and schedules the next one. refused may be nil.
func (s *Service) noteRefresh(key string, m *member, refused *refusal, isFirst bool) {
	delay := refreshInterval
	switch {
	case refused != nil && refused.needsEviction:
		m.Problem = ""
	case refused != nil: // examining it again takes a walk
	case isFirst || m.Problem != "":
		delay = recheckInterval
	}
	s.noteResult(key, m.result(), delay)
}

func (s *Service) readBase(ctx context.Context, b *base, pace func()) (*member, *refusal, error) {
	dirs, err := s.locate(b.set)
	if err != nil {
		return nil, nil, err
	}
	d := dirs[b.number]
	if d.Problem != "" || d.same != nil {
		return &d.member, nil, nil
	}

	j := s.newJob(ctx, b.set.GetNamespace())
	defer j.close()
	j.evicts = false
	j.pace = pace

	r := j.add(d)
	err = r.read()
	if err == nil {
		err = r.save()
	}
	if err != nil {
		j.keepProgress()
		return nil, nil, err
	}
	return j.outcome(d), r.refusal, s.records.update(j.recordBases)
}
