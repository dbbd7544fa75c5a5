package clusterbackup

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// MarkFile is the name of the file that marks a directory as a destination of backups.
//
// The mount point of a missing disk looks like an empty directory, so backups are written only beside a
// mark. Buckets have none, because a missing bucket is an error.
const MarkFile = "skein-backups.json"

// These errors describe a destination in a file system. None of them matches fs.ErrNotExist, which would
// mean that a backup has lost a file.
var (
	ErrUnmarked  = errors.New("it is not marked as a destination of backups, so its disk may not be mounted")
	ErrEmptied   = errors.New("it had backups and now has none, so its disk may not be mounted")
	ErrOtherDisk = errors.New("its disk was exchanged during the operation")
	ErrFull      = errors.New("its disk is full")
)

type mark struct {
	// ID distinguishes the disks that take turns at one path.
	ID string `json:"id"`
}

var markIDPattern = regexp.MustCompile(`^[a-z0-9]{1,32}$`)

// ReadMarkID returns the ID in a MarkFile.
func ReadMarkID(r io.Reader) (string, error) {
	const maxMark = 4 << 10
	data, err := io.ReadAll(io.LimitReader(r, maxMark))
	if err != nil {
		return "", fmt.Errorf("read %s: %w", MarkFile, err)
	}

	var m mark
	if json.Unmarshal(data, &m) != nil || !markIDPattern.MatchString(m.ID) {
		return "", ErrUnmarked
	}
	return m.ID, nil
}

// MarkID returns the ID of a store's mark, or ErrUnmarked.
func MarkID(ctx context.Context, store Store) (string, error) {
	r, err := store.Open(ctx, MarkFile)
	if errors.Is(err, fs.ErrNotExist) {
		return "", ErrUnmarked
	}
	if err != nil {
		return "", err
	}
	defer r.Close()
	return ReadMarkID(r)
}

// Mark marks a store, unless it has a mark. If expectBackups is set and the store has neither a mark nor
// backups, it changes nothing and returns ErrEmptied.
func Mark(ctx context.Context, store Store, expectBackups bool) error {
	if _, err := MarkID(ctx, store); !errors.Is(err, ErrUnmarked) {
		return err
	}

	if expectBackups {
		entries, err := store.List(ctx)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if !slices.ContainsFunc(entries, func(e Entry) bool { return strings.HasSuffix(e.Name, "/"+recordFile) }) {
			return ErrEmptied
		}
	}

	const idLength = 12
	data, err := json.Marshal(mark{ID: strings.ToLower(rand.Text()[:idLength])})
	if err != nil {
		return err
	}
	data = append(data, '\n')
	return store.Put(ctx, MarkFile, bytes.NewReader(data), int64(len(data)))
}
