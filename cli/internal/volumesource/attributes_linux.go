package volumesource

import (
	"errors"
	"io/fs"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/tartree"
)

// attributes returns the extended attributes of a file as PAX records. They include ACLs and
// capabilities.
func attributes(file string) (map[string]string, error) {
	names, err := readSized(func(b []byte) (int, error) { return unix.Llistxattr(file, b) })
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, &fs.PathError{Op: "list attributes of", Path: file, Err: err}
	}
	records := map[string]string{}
	for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == 0 }) {
		value, err := readSized(func(b []byte) (int, error) { return unix.Lgetxattr(file, name, b) })
		if err != nil {
			return nil, &fs.PathError{Op: "read attribute of", Path: file, Err: err}
		}
		records[tartree.AttributeKey(name)] = value
	}
	return records, nil
}

// readSized makes a system call twice: for the size of its result, and for the result.
func readSized(call func([]byte) (int, error)) (string, error) {
	size, err := call(nil)
	if size == 0 || err != nil {
		return "", err
	}
	buffer := make([]byte, size)
	n, err := call(buffer)
	return string(buffer[:max(n, 0)]), err
}
