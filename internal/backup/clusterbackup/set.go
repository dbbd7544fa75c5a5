package clusterbackup

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// Incremental selects the set of packs that an incremental backup uses. Backups share packs only if
// their Secret and Fingerprint are equal.
type Incremental struct {
	// Secret is a constant that only the cluster and its administrators know.
	Secret []byte
	// Fingerprint identifies the user's passphrase or recipients.
	Fingerprint []byte
	// NewKey returns the backup key for a new set. It is not called if the set exists.
	NewKey func() (Key, error)
}

// WeeklyFingerprint returns an Incremental.Fingerprint that changes each week, so that no backup needs a
// pack that is more than a week older. That suits a bucket with a lifecycle rule or Object Lock.
func WeeklyFingerprint(fingerprint []byte, now time.Time) []byte {
	year, week := now.UTC().ISOWeek()
	sum := sha256.Sum256(fmt.Appendf(nil, "%d-%d %x", year, week, fingerprint))
	return sum[:]
}

// FreshSetNotice explains why a backup cannot use the packs that are in its destination.
const FreshSetNotice = "the earlier incremental backups in this destination belong to another passphrase, " +
	"recipient or cluster, so all data is stored again"

const minSecret = 16 // bytes

// A set is a directory of packs that are encrypted for one backup key.
//
// The writer cannot decrypt the packs. It learns the backup key's recipient from the set file, and
// the contents of a pack from its index. Both are sealed with a key that is derived from the
// Incremental. Write access to the store is therefore not enough to redirect the encryption, to
// make the writer skip a block, or to learn the recipient and forge a backup.
type set struct {
	name     string // empty until the set is found or created
	key      Key
	blockKey blocks.Key
	aead     cipher.AEAD
}

func (inc *Incremental) derive() (*set, error) {
	if len(inc.Secret) < minSecret || len(inc.Fingerprint) == 0 {
		return nil, errors.New("an incremental backup requires the cluster's secret and a key fingerprint")
	}
	keys, err := hkdf.Key(sha256.New, inc.Secret, inc.Fingerprint, "skein pack set", 64)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(keys[32:])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &set{blockKey: blocks.Key(keys), aead: aead}, err
}

// findSet returns the set of inc. Its name is empty if the store has none.
func findSet(ctx context.Context, store Store, l *listing, inc *Incremental) (*set, error) {
	s, err := inc.derive()
	if err != nil {
		return nil, err
	}
	// Two first backups that ran at once have created two sets. The order makes all later backups
	// choose the same one.
	for _, name := range slices.Sorted(maps.Keys(l.sets)) {
		if _, ok := l.sets[name][setFile]; !ok {
			continue
		}
		data, ok, err := s.readSealed(ctx, store, packPath(name, setFile))
		if err != nil {
			return nil, err
		}
		if ok && json.Unmarshal(data, &s.key) == nil {
			s.name = name
			break
		}
	}
	return s, nil
}

// StartsFreshSet reports whether a store has incremental backups, but no packs that inc can use.
func StartsFreshSet(ctx context.Context, store Store, inc *Incremental) (bool, error) {
	l, err := scan(ctx, store)
	if err != nil {
		return false, err
	}
	s, err := findSet(ctx, store, l, inc)
	if err != nil {
		return false, err
	}
	return s.name == "" && len(l.sets) > 0, nil
}

// create gives the set a name and a key. It stores nothing.
func (s *set) create(inc *Incremental) (err error) {
	var name [8]byte
	_, _ = rand.Read(name[:]) // never fails
	s.name = hex.EncodeToString(name[:])
	s.key, err = inc.NewKey()
	return err
}

func (s *set) put(ctx context.Context, store Store) error {
	data, err := json.Marshal(s.key)
	if err != nil {
		return err
	}
	return s.putSealed(ctx, store, packPath(s.name, setFile), data)
}

// putSealed stores data that is bound to its path.
func (s *set) putSealed(ctx context.Context, store Store, path string, data []byte) error {
	sealed := s.aead.Seal(nil, nil, data, []byte(path)) //nolint:gosec // G407: this AEAD generates a random nonce
	if err := store.Put(ctx, path, bytes.NewReader(sealed), int64(len(sealed))); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// readSealed returns false if the file is missing, is damaged or was sealed with another key.
func (s *set) readSealed(ctx context.Context, store Store, path string) (data []byte, ok bool, err error) {
	sealed, err := readMetadata(ctx, store, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	data, invalid := s.aead.Open(sealed[:0], nil, sealed, []byte(path))
	return data, invalid == nil, nil
}
