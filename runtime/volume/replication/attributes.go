package replication

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// readAttributes returns the extended attributes of a file, sorted and encoded.
func readAttributes(name string) (string, error) {
	attrs, err := xattr.List(name)
	return encodeAttributes(attrs), err
}

func encodeAttributes(attrs []xattr.Attr) string {
	var out []byte
	for _, a := range attrs {
		if a.Name != "security.selinux" { // labels are assigned on the node where the container runs
			out = appendString(appendString(out, a.Name), a.Value)
		}
	}
	return string(out)
}

func decodeAttributes(encoded string) []xattr.Attr {
	var attrs []xattr.Attr
	for p := (&parser{b: []byte(encoded)}); len(p.b) > 0 && !p.failed; {
		attrs = append(attrs, xattr.Attr{Name: p.string(), Value: p.string()})
	}
	return attrs
}

// attrSet is a bit set that selects attributes of one file by their position in its sorted list.
// The last bit covers all later positions.
type attrSet uint64

func attrBit(position int) attrSet { return 1 << min(position, 63-flagBits) }

// equalExcept reports whether the encoded attributes in stored equal those in sent, except that the
// attributes in s may be missing from stored.
func (s attrSet) equalExcept(stored, sent string) bool {
	existing := decodeAttributes(stored)
	for i, a := range decodeAttributes(sent) {
		if len(existing) > 0 && existing[0] == a {
			existing = existing[1:]
		} else if s&attrBit(i) == 0 {
			return false
		}
	}
	return len(existing) == 0
}

// writeAttributes gives a file exactly the encoded attributes, and returns those that the file
// system cannot store. Dropping an attribute is not an error, because it must always be possible to
// apply a committed update. probeAttributes has already rejected an update that would lose
// essential attributes.
func writeAttributes(name, encoded string) (dropped attrSet, err error) {
	current, err := readAttributes(name)
	if err != nil || current == encoded {
		return 0, err
	}
	// Remove the old attributes first, so that the result does not depend on the space they use.
	existing, want := decodeAttributes(current), decodeAttributes(encoded)
	for _, a := range existing {
		if xattr.Essential(a.Name) && slices.Contains(want, a) {
			continue
		}
		if err := unix.Lremovexattr(name, a.Name); err != nil && !errors.Is(err, unix.ENODATA) {
			return 0, fmt.Errorf("remove extended attribute %q: %w", a.Name, err)
		}
	}
	for _, a := range xattr.EssentialFirst(want) {
		err := xattr.Set(name, a)
		if unsupported := (*xattr.UnsupportedError)(nil); errors.As(err, &unsupported) {
			dropped |= attrBit(slices.Index(want, a))
		} else if err != nil {
			return 0, err
		}
	}
	return dropped, nil
}

// probeAttributes fails if the file system of dir cannot store the essential attributes of the
// entries that were sent. It tries each distinct set of attributes on a scratch directory.
func (b *build) probeAttributes(dir string) error {
	tried := map[string]bool{"": true}
	scratch := filepath.Join(dir, "probe")
	for _, e := range b.set {
		essential := slices.DeleteFunc(decodeAttributes(e.xattrs), func(a xattr.Attr) bool { return !xattr.Essential(a.Name) })
		var key []byte
		for _, a := range essential {
			key = appendString(appendString(key, a.Name), a.Value)
		}
		if tried[string(key)] {
			continue
		}
		tried[string(key)] = true
		if err := errors.Join(os.RemoveAll(scratch), os.Mkdir(scratch, 0o700)); err != nil {
			return err
		}
		var errs []error
		for _, a := range essential {
			errs = append(errs, xattr.Set(scratch, a))
		}
		if err := errors.Join(cmp.Or(errs...), os.Remove(scratch)); err != nil {
			return pathError("replicate", e.path, err)
		}
	}
	return nil
}

// droppedWarning describes the attributes that a replica lacks, or returns "" if it has them all.
func (x *index) droppedWarning() string {
	first := ""
	count := 0
	for _, e := range x.entries {
		if e.dropped == 0 {
			continue
		}
		for i, a := range decodeAttributes(e.xattrs) {
			if e.dropped&attrBit(i) == 0 || a.Name == xattr.FSGroup { // also recorded in Replica.Group
				continue
			}

			count++
			if count == 1 {
				first = fmt.Sprintf("its file system cannot store extended attribute %q of %s", a.Name, disk.QuotePath(e.path))
			}
		}
	}
	if count > 1 {
		return fmt.Sprintf("%s, and %d more", first, count-1)
	}
	return first
}
