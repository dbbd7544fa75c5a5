package backup

import (
	"strings"
	"time"
)

// A name is what the name of a file in a bucket says of a backup.
type name struct {
	id, base string // base: of changes, the ID of the full backup
	sealed   bool   // it is encrypted
}

const (
	idLayout  = "2006-01-02T150405Z"
	fullPart  = "-full"
	ofPart    = "-changes-of-"
	packed    = ".tar.zst"
	encrypted = ".age"
)

// The objects of a backup have the key of its archive, followed by one of these.
const (
	archiveSuffix = ""
	sumSuffix     = ".sha256"
	recordSuffix  = ".json"
	damageSuffix  = ".damaged"
)

// suffixes is in the order of removal.
var suffixes = []string{sumSuffix, archiveSuffix, recordSuffix, damageSuffix}

// nameOf is the ID of the backup of a time.
func nameOf(at time.Time) string { return at.UTC().Format(idLayout) }

func (n name) String() string {
	out := n.id + fullPart
	if n.base != "" {
		out = n.id + ofPart + n.base
	}
	out += packed
	if n.sealed {
		out += encrypted
	}
	return out
}

// parseName reads the name of a file, which may be anybody's.
func parseName(file string) (n name, ok bool) {
	rest, sealed := strings.CutSuffix(file, encrypted)
	rest, ok = strings.CutSuffix(rest, packed)
	if !ok {
		return n, false
	}
	n.sealed = sealed
	if id, full := strings.CutSuffix(rest, fullPart); full {
		n.id = id
		return n, isID(id)
	}
	n.id, n.base, ok = strings.Cut(rest, ofPart)
	return n, ok && isID(n.id) && isID(n.base)
}

func isID(text string) bool {
	at, err := time.Parse(idLayout, text)
	return err == nil && nameOf(at) == text
}

// timeOf is the time that an ID was made of.
func timeOf(id string) time.Time {
	at, _ := time.Parse(idLayout, id) // parseName has seen it
	return at
}
