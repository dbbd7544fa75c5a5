package fileedit

import (
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const sqliteHeader = "SQLite format 3\x00"

// sqliteSuffixes follow the name of a database in those of its logs.
var sqliteSuffixes = []string{"-wal", "-shm", "-journal"}

// splitsDatabase reports whether a write of a file would pair an SQLite database with the log of another
// version, which corrupts it. The database's own file shows no conflict while a service writes only to
// the log.
func (t tree) splitsDatabase(name string) bool {
	for _, suffix := range sqliteSuffixes {
		if database, isLog := strings.CutSuffix(name, suffix); isLog && t.isSQLite(database) {
			return true
		}
	}

	hasLog := slices.ContainsFunc(sqliteSuffixes, func(suffix string) bool { return t.hasContent(name + suffix) })
	return hasLog && t.isSQLite(name)
}

func (t tree) isSQLite(name string) bool {
	header := make([]byte, len(sqliteHeader))
	err := t.read(name, func(file *os.File, _ *unix.Stat_t) error {
		_, err := io.ReadFull(file, header)
		return err
	})
	return err == nil && string(header) == sqliteHeader
}

func (t tree) hasContent(name string) bool {
	var size int64
	err := t.read(name, func(_ *os.File, stat *unix.Stat_t) error {
		size = stat.Size
		return nil
	})
	return err == nil && size > 0
}
