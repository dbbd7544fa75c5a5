package backup

import (
	"strings"
	"time"
)

// name is the parsed file name of a backup.
type name struct {
	id, base string // for an incremental backup, base is the ID of the full backup that it is based on
	sealed   bool   // encrypted
}

const (
	idLayout        = "2006-01-02T150405Z"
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
)

// suffixes lists the suffixes in the order in which the objects are removed.
var suffixes = []string{sumSuffix, archiveSuffix, recordSuffix, damageSuffix}

// formatID returns the ID of a backup taken at the given time.
func formatID(at time.Time) string { return at.UTC().Format(idLayout) }

func (n name) String() string {
	out := n.id + fullPart
	if n.base != "" {
		out = n.id + incrementalPart + n.base
	}
	out += archiveExt
	if n.sealed {
		out += encryptedExt
	}
	return out
}

// parseName parses a file name. ok is false for files that are not backups.
func parseName(file string) (n name, ok bool) {
	rest, sealed := strings.CutSuffix(file, encryptedExt)
	rest, ok = strings.CutSuffix(rest, archiveExt)
	if !ok {
		return n, false
	}
	n.sealed = sealed
	if id, full := strings.CutSuffix(rest, fullPart); full {
		n.id = id
		return n, isID(id)
	}
	n.id, n.base, ok = strings.Cut(rest, incrementalPart)
	return n, ok && isID(n.id) && isID(n.base)
}

func isID(text string) bool {
	at, err := time.Parse(idLayout, text)
	return err == nil && formatID(at) == text
}

// timeOf returns the time that an ID encodes.
func timeOf(id string) time.Time {
	at, _ := time.Parse(idLayout, id) // already validated by parseName
	return at
}
