package archive

import (
	"slices"

	"github.com/zeebo/xxh3"
)

// fileSums has the checksums of the regular files that were read. An archive lists them only at its end, and
// may have millions, so each takes 32 bytes: a hash of the name, and half of the checksum. That suffices to
// detect damage.
type fileSums struct {
	byName map[xxh3.Uint128]shortSum
	// names is kept only if removable is set. It may have names that were removed.
	names     []string
	removable bool
}

type shortSum [16]byte

func shorten(s sum) shortSum { return shortSum(s[:len(shortSum{})]) }

// newFileSums returns a fileSums on which removeTrees works if an archive can follow another.
func newFileSums(archives int) *fileSums {
	return &fileSums{byName: map[xxh3.Uint128]shortSum{}, removable: archives > 1}
}

func (f *fileSums) len() int { return len(f.byName) }

func (f *fileSums) get(name string) (shortSum, bool) {
	s, ok := f.byName[xxh3.HashString128(name)]
	return s, ok
}

func (f *fileSums) set(name string, s shortSum) {
	f.byName[xxh3.HashString128(name)] = s
	if f.removable {
		f.names = append(f.names, name)
	}
}

func (f *fileSums) remove(name string) { delete(f.byName, xxh3.HashString128(name)) }

// removeTrees removes the files at or below the deleted names.
func (f *fileSums) removeTrees(deleted map[string]bool) {
	f.names = slices.DeleteFunc(f.names, func(name string) bool {
		covered := covers(deleted, name)
		if covered {
			f.remove(name)
		}
		return covered
	})
}
