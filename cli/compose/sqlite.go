package compose

import (
	"bytes"
	"io"
	"os"
)

// warnAboutLoneDatabase warns about a SQLite database that is mounted without its directory. Its write-ahead log
// is then among the container's own files, which no backup or snapshot has.
func (c *converter) warnAboutLoneDatabase(m volumeMount) {
	if !m.ReadOnly && usesWriteAheadLog(m.Source) {
		c.warnUntilFixed(m.at, "%s is a SQLite database whose newest rows are in a file beside it, so backups, snapshots and restores miss them; "+
			"mount a directory that contains it", c.displayPath(m.Source))
	}
}

// usesWriteAheadLog reads the header of a file, as https://sqlite.org/fileformat.html describes it.
func usesWriteAheadLog(name string) bool {
	const magic, versionOffset, walVersion = "SQLite format 3\x00", 18, 2
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() { // opening a pipe would block
		return false
	}

	file, err := os.Open(name)
	if err != nil {
		return false
	}
	defer file.Close()

	header := make([]byte, versionOffset+1)
	_, err = io.ReadFull(file, header)
	return err == nil && bytes.HasPrefix(header, []byte(magic)) && header[versionOffset] == walVersion
}
