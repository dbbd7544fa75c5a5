package backup

import (
	"strings"
	"time"
)

// A fileName is the parsed file name of a backup's archive.
type fileName struct {
	id        string
	base      string // for an incremental backup, the ID of the full backup that it is based on
	encrypted bool
}

// An ID is a time in UTC. IDs sort in chronological order.
const (
	idLayout     = "2006-01-02T150405Z"
	idResolution = time.Second
)

// The parts of a file name.
const (
	fullPart        = "-full"
	incrementalPart = "-changes-of-"
	archiveExt      = ".tar.zst"
	encryptedExt    = ".age"
)

// Each object in a backup is named with the archive's key, followed by one of these suffixes.
const (
	archiveSuffix = ""
	sumSuffix     = ".sha256"
	recordSuffix  = ".json"
	damageSuffix  = ".damaged"

	damagedDataSuffix = ".damaged-data"
)

// suffixes lists the suffixes in the order in which the objects are removed.
var suffixes = []string{sumSuffix, archiveSuffix, recordSuffix, damageSuffix, damagedDataSuffix}

func (n fileName) String() string {
	text := n.id + fullPart
	if n.base != "" {
		text = n.id + incrementalPart + n.base
	}

	text += archiveExt
	if n.encrypted {
		text += encryptedExt
	}
	return text
}

// parseName parses a file name. It returns false for files that are not backups.
func parseName(file string) (fileName, bool) {
	rest, encrypted := strings.CutSuffix(file, encryptedExt)
	rest, isArchive := strings.CutSuffix(rest, archiveExt)
	if !isArchive {
		return fileName{}, false
	}

	if id, isFull := strings.CutSuffix(rest, fullPart); isFull {
		if !isID(id) {
			return fileName{}, false
		}
		return fileName{id: id, encrypted: encrypted}, true
	}

	id, base, isIncremental := strings.Cut(rest, incrementalPart)
	if !isIncremental || !isID(id) || !isID(base) {
		return fileName{}, false
	}
	return fileName{id: id, base: base, encrypted: encrypted}, true
}

// formatID returns the ID of a backup taken at the given time.
func formatID(at time.Time) string { return at.UTC().Format(idLayout) }

func isID(text string) bool {
	at, err := time.Parse(idLayout, text)
	return err == nil && formatID(at) == text
}

// timeOf returns the time that an ID encodes.
func timeOf(id string) time.Time {
	at, _ := time.Parse(idLayout, id) // already validated by parseName
	return at
}
