package inplace

import (
	"path"
	"regexp"
	"strings"
	"time"
)

// MovedMark follows the name of a path that a move into a claim has renamed.
const MovedMark = ".moved-to-skein"

// IgnoreFile is the file with which a holder hides itself from Git.
const IgnoreFile = ".gitignore"

var holderSuffix = regexp.MustCompile(`^\.(moved-to-skein|replaced)-\d{8}-\d{6}$`)

// AsideName returns the Aside of a move that begins now. realPath has no symbolic links.
//
// A new name would no longer match the user's .gitignore, so the path moves into a holder: a directory
// beside it that ignores all its files. Release 0.7.0 gave the path itself the holder's name.
func AsideName(realPath string, back bool, now time.Time) string {
	mark := MovedMark
	if back {
		mark = ".replaced"
	}

	return AsideIn(realPath+mark+now.UTC().Format("-20060102-150405"), realPath)
}

// AsideIn returns the name that a path gets in a holder. An IgnoreFile takes the holder's place.
func AsideIn(holder, realPath string) string {
	if path.Base(realPath) == IgnoreFile {
		return holder
	}
	return path.Join(holder, path.Base(realPath))
}

// HolderOf returns the holder of an Aside, or "" if it has none.
func HolderOf(aside string) string {
	suffix, named := strings.CutPrefix(path.Base(path.Dir(aside)), path.Base(aside))
	if !named || !holderSuffix.MatchString(suffix) {
		return ""
	}
	return path.Dir(aside)
}

// OriginalOf returns the path from which AsideName has derived a name.
func OriginalOf(aside string) string {
	if holder := HolderOf(aside); holder != "" {
		aside = holder
	}
	return aside[:max(0, strings.LastIndexByte(aside, '.'))]
}

// HeldBy returns the path whose old files a holder has. ok is false if name is not that of a holder.
func HeldBy(name string) (original string, ok bool) {
	suffix := path.Ext(name)
	return strings.TrimSuffix(name, suffix), holderSuffix.MatchString(suffix)
}
