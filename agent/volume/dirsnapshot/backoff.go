package dirsnapshot

import (
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxBackoff limits the time between two attempts of a revert.
const maxBackoff = time.Minute

// A failure describes a revert that is stuck. Each attempt reads its directories and interrupts Run, so Revert
// repeats the error for a quarter of the time for which the revert has been failing.
type failure struct {
	request     string
	first, last time.Time
	err         error
}

// recentFailure returns the error of the last attempt, unless the next one is due.
func (s *Service) recentFailure(req *skeinv1.DirectoryRevertRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.failures[req.GetSet().GetNamespace()]
	backoff := min(f.last.Sub(f.first)/4, maxBackoff)
	if f.request != req.GetRequest() || s.cfg.Now().Sub(f.last).Abs() >= backoff {
		return nil
	}
	return f.err
}

// noteOutcome records the result of an attempt.
func (s *Service) noteOutcome(req *skeinv1.DirectoryRevertRequest, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	namespace := req.GetSet().GetNamespace()
	if err == nil {
		delete(s.failures, namespace)
		return
	}

	f := s.failures[namespace]
	if f.request != req.GetRequest() {
		f = failure{request: req.GetRequest(), first: s.cfg.Now()}
	}
	f.last = s.cfg.Now()
	f.err = err
	s.failures[namespace] = f
}
