package archive

import (
	"archive/tar"
	"errors"

	"github.com/skein-dev/skein/internal/backup/tartree"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// attributes returns the extended attributes of a file as PAX records.
func attributes(path string) (map[string]string, error) {
	attrs, err := xattr.List(path)
	return attributeRecords(attrs), err
}

func attributeRecords(attrs []xattr.Attr) map[string]string {
	records := make(map[string]string, len(attrs))
	for _, a := range attrs {
		records[tartree.AttributeKey(a.Name)] = a.Value
	}
	return records
}

// setAttributes sets the extended attributes of an entry. It adds a notice for each one that the
// file system cannot store.
func (r *reader) setAttributes(path, name string, h *tar.Header) error {
	var attrs []xattr.Attr
	for name, value := range tartree.Attributes(h) {
		attrs = append(attrs, xattr.Attr{Name: name, Value: value})
	}

	for _, a := range xattr.EssentialFirst(attrs) {
		err := xattr.Set(path, a)
		if _, unsupported := errors.AsType[*xattr.UnsupportedError](err); !unsupported {
			if err != nil {
				return err
			}
		} else if a.Name != xattr.FSGroup {
			r.result.notice("%s: %v", disk.QuotePath(name), err)
		}
	}
	return nil
}
