package audit

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
)

// rotate merges the current file into the archive. If the entries do not fit, it drops the oldest
// ones of the busiest parties, so that a flood of requests cannot displace the entries of others.
// The caller must hold l.mu.
func (l *Log) rotate() error {
	archive := l.path + ".1"
	sizes := map[string]int64{} // by party
	var parties []string        // by line
	err := l.eachLine(func(line []byte) error {
		party := partyOf(line)
		sizes[party] += int64(len(line))
		parties = append(parties, party)
		return nil
	})
	if err != nil {
		return err
	}
	share := fairShare(slices.Collect(maps.Values(sizes)), l.fileSize)

	f, err := os.OpenFile(archive+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	err = l.eachLine(func(line []byte) error {
		if len(parties) == 0 {
			return errors.New("the audit log changed while it was rotated")
		}
		party := parties[0]
		parties = parties[1:]
		if sizes[party] > share {
			sizes[party] -= int64(len(line))
			return nil
		}
		_, err := w.Write(line)
		return err
	})
	if err = errors.Join(err, w.Flush(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if err := os.Rename(f.Name(), archive); err != nil {
		return err
	}
	return os.Remove(l.path)
}

// eachLine calls visit for each complete line of both files, oldest first.
func (l *Log) eachLine(visit func(line []byte) error) error {
	for _, path := range []string{l.path + ".1", l.path} {
		f, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		for r := bufio.NewReader(f); err == nil; {
			var line []byte
			if line, err = r.ReadBytes('\n'); err == nil {
				err = visit(line)
			}
		}

		_ = f.Close()
		if !errors.Is(err, io.EOF) { // the file was only read
			return err
		}
	}
	return nil
}

// partyOf returns the party that is responsible for an entry. The ServiceAccounts of a namespace
// count as one, because a user can create any number of them.
func partyOf(line []byte) string {
	var e struct {
		User         string `json:"user"`
		Impersonator string `json:"impersonator"`
	}
	_ = json.Unmarshal(line, &e) // damaged lines form a party of their own
	user := cmp.Or(e.Impersonator, e.User)
	if namespace, _, ok := authz.ParseAccount(user); ok {
		return authz.GroupServiceAccounts + ":" + namespace
	}
	return user
}

// fairShare returns the largest limit for which the sizes, each cut to that limit, fit into room.
// It sorts sizes.
func fairShare(sizes []int64, room int64) int64 {
	slices.Sort(sizes)
	left := room
	for i, size := range sizes {
		if share := left / int64(len(sizes)-i); size > share {
			return share
		}
		left -= size
	}
	return room
}
