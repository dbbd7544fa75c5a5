package volumesource

import (
	"archive/tar"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

// lockFiles maps the files that a database empties or removes when it stops to that database. An
// idle database may change no file during an import, but the copy still misses its later writes.
var lockFiles = map[string]string{
	"postmaster.pid": "PostgreSQL",
	"ibtmp1":         "MySQL or MariaDB",
	"mongod.lock":    "MongoDB",
}

// LockedBy returns the database whose lock a regular file is, or "".
func LockedBy(name string, size int64) string {
	if size == 0 {
		return ""
	}
	return lockFiles[path.Base(name)]
}

// OpenSQLite is the warning about a file for which IsOpenSQLite is true.
const OpenSQLite = "an SQLite database is open or was not closed, so make sure that its program is stopped"

// IsOpenSQLite reports whether SQLite removes a regular file when it closes a database.
func IsOpenSQLite(name string) bool { return strings.HasSuffix(name, "-shm") }

// checkLock returns an error if a regular file shows that a database is running.
func checkLock(name string, size int64, opt *Options) error {
	database := LockedBy(name, size)
	if database == "" || opt.IgnoreLocks {
		return nil
	}
	return clierr.Failed("stop the database and run the command again; if it has crashed and is not running, add --ignore-locks",
		"the source has the file %q, so %s is running or did not shut down cleanly", name, database)
}

// An inspection looks for entries that the user must know about.
type inspection struct {
	opt     *Options
	entries int // excluding the root
	// Each of these holds the names that get one warning.
	outside, journals, acls examples
}

// examples counts names and keeps the first.
type examples struct {
	first string
	count int
}

func (e *examples) add(text string) {
	e.count++
	if e.count == 1 {
		e.first = text
	}
}

func (e *examples) warn(opt *Options, problem string) {
	switch {
	case e.count == 1:
		opt.Warn(fmt.Sprintf("%s: %s", problem, e.first))
	case e.count > 1:
		opt.Warn(fmt.Sprintf("%s: %s and %d more", problem, e.first, e.count-1))
	}
}

// add inspects an entry, and removes the attributes from h that only apply on the source's host.
func (in *inspection) add(name string, h *tar.Header) error {
	if name != "." {
		in.entries++
	}
	maps.DeleteFunc(h.PAXRecords, func(key, _ string) bool {
		return key == tartree.AttributePrefix+"security.selinux" || strings.HasPrefix(key, tartree.AttributePrefix+"trusted.skein.")
	})
	if slices.ContainsFunc([]string{"access", "default"}, func(kind string) bool {
		return strings.Contains(h.PAXRecords["SCHILY.acl."+kind], "mask:") && h.PAXRecords[tartree.AttributePrefix+"system.posix_acl_"+kind] == ""
	}) {
		in.acls.add(fmt.Sprintf("%q", name))
	}
	switch h.Typeflag {
	case tar.TypeSymlink:
		if to := path.Join(path.Dir(name), h.Linkname); path.IsAbs(h.Linkname) || to == ".." || strings.HasPrefix(to, "../") { //nolint:gosec // G305: only inspected
			in.outside.add(fmt.Sprintf("%q -> %q", name, h.Linkname))
		}
	case tar.TypeReg:
		if IsOpenSQLite(name) {
			in.journals.add(fmt.Sprintf("%q", name))
		}
		return checkLock(name, h.Size, in.opt)
	}
	return nil
}

func (in *inspection) finish() error {
	if in.entries == 0 {
		return clierr.Failed(`check the path; "docker run -v" creates an empty volume if the name is wrong`, "the source has no files")
	}
	in.outside.warn(in.opt, "symbolic links that point outside the source are imported without their targets")
	in.journals.warn(in.opt, OpenSQLite)
	in.acls.warn(in.opt, "ACLs are only imported from an archive that was created with --xattrs")
	return nil
}
