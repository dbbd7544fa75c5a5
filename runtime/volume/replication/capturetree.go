package replication

import (
	"context"
	"path/filepath"
)

// DataDir returns the directory with the files of a local volume, so that a Capture can read it as a Tree. It
// fails if the volume is missing or has another generation.
func (s *Store) DataDir(m Member) (string, error) {
	o, err := s.origin(m)
	if err != nil {
		return "", err
	}
	return filepath.Join(o.at.Dir, dataDir), nil
}

// WithPace returns a context with which a Capture calls pace after each file, and after each megabyte of one.
// pace may sleep, and is called concurrently.
func WithPace(ctx context.Context, pace func()) context.Context {
	return context.WithValue(ctx, keepaliveKey{}, pace)
}
