// Package fileindex defines the checksums and limits of the index in which a claim records its local
// files. An index maps slash-separated paths to short checksums. The CLI builds it, and nodes compare
// their volumes with it.
package fileindex

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"slices"
	"strings"
)

const (
	// MaxContent limits the total size of the indexed files of a directory. A single file has no limit.
	MaxContent = 64 << 20
	// MaxBytes limits the sum of EntryBytes over an index.
	MaxBytes = 48 << 10

	sumBytes = 4
)

// AnnotationImported holds the time at which an import last replaced a claim's data and its index. The
// difference from an earlier index is no edit that could be undone.
const AnnotationImported = "compose.skein.dev/imported-at"

// EntryBytes returns the space that a file takes in the JSON form of an index.
func EntryBytes(name string) int { return len(name) + len(`"":"",`) + 2*sumBytes }

// A Hash computes the short checksum of the bytes written to it.
type Hash struct{ hash.Hash }

// NewHash returns an empty Hash.
func NewHash() Hash { return Hash{sha256.New()} }

func (h Hash) String() string { return hex.EncodeToString(h.Sum(nil)[:sumBytes]) }

// Sum returns the short checksum of a file's content.
func Sum(content io.Reader) (string, error) {
	h := NewHash()
	_, err := io.Copy(h, content)
	return h.String(), err
}

// Changes returns the sorted paths that are new or modified in to, and those that are only in from.
func Changes(from, to map[string]string) (changed, deleted []string) {
	for name, sum := range to {
		if from[name] != sum {
			changed = append(changed, name)
		}
	}
	for name := range from {
		if to[name] == "" {
			deleted = append(deleted, name)
		}
	}

	slices.Sort(changed)
	slices.Sort(deleted)
	return changed, deleted
}

// Validate returns an error if an index is too large, or has a malformed path or checksum.
func Validate(index map[string]string) error {
	size := 0
	for name, sum := range index {
		if !fs.ValidPath(name) || name == "." || strings.ContainsRune(name, 0) {
			return fmt.Errorf("%.200q is not a valid path within a volume", name)
		}
		if len(sum) != 2*sumBytes || strings.Trim(sum, "0123456789abcdef") != "" {
			return fmt.Errorf("%.200q has an invalid checksum", name)
		}
		size += EntryBytes(name)
	}

	if size > MaxBytes {
		return fmt.Errorf("the file index is larger than %d bytes", MaxBytes)
	}
	return nil
}
