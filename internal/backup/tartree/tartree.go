// Package tartree converts between files and tar entries, with all their metadata. The nodes and the
// CLI share it. The caller selects and names the entries, and owns the stream.
//
// An [Unpacker] needs Linux and the privilege to set owners. Package tarcopy writes copies that
// belong to the caller instead.
package tartree

import (
	"archive/tar"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
)

var (
	// ErrDamaged is wrapped by the errors for entries that do not form a tree.
	ErrDamaged = errors.New("the backup is damaged")
	// ErrNoRoom means that an archive's contents exceed the limit.
	ErrNoRoom = errors.New("not enough space for the data")
)

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

// A LocalError is a failure of the local host, which does not indicate a damaged archive.
type LocalError struct{ error }

func (e *LocalError) Unwrap() error { return e.error }

// AttributePrefix starts the PAX records that hold extended attributes.
const AttributePrefix = "SCHILY.xattr."

// Special characters in the names of attributes are escaped as in GNU tar.
var (
	escapeAttribute   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeAttribute = strings.NewReplacer("%25", "%", "%3D", "=")
)

// AttributeKey returns the key of the PAX record for an extended attribute.
func AttributeKey(name string) string { return AttributePrefix + escapeAttribute.Replace(name) }

// Attributes returns the names and values of an entry's extended attributes, sorted by their keys.
func Attributes(h *tar.Header) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for _, key := range slices.Sorted(maps.Keys(h.PAXRecords)) {
			name, ok := strings.CutPrefix(key, AttributePrefix)
			if ok && !yield(unescapeAttribute.Replace(name), h.PAXRecords[key]) {
				return
			}
		}
	}
}

func hasAttributes(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, AttributePrefix) {
			return true
		}
	}
	return false
}
