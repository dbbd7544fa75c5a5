package inplace

import (
	"regexp"
	"slices"
	"strings"
)

// MirrorCommand returns the command that converts paths of a project into mirrored volumes.
func MirrorCommand(project string, paths ...string) string {
	words := []string{"skein", "volume", "mirror"}
	for _, path := range paths {
		words = append(words, shellQuote(path))
	}
	return strings.Join(append(words, "-n", project), " ")
}

// ReturnCommand returns the command that moves the data of a converted path back.
func ReturnCommand(project, path string) string { return MirrorCommand(project, path) + " --off" }

// BackupAdvice returns the ways to protect the data in paths of a project. Its command names only one
// path, because it is refused as a whole if another project shares any of them.
func BackupAdvice(project string, paths []string) string {
	const own = "keep your own backup"
	i := slices.IndexFunc(paths, func(path string) bool { return !BelongsToHost(path, "/") })
	if i < 0 {
		return own
	}

	command := `"` + MirrorCommand(project, paths[i]) + `"`
	if len(paths) == 1 {
		return own + ", or convert it with " + command
	}
	return own + ", or convert each, as in " + command
}

var plainWord = regexp.MustCompile(`^[\w/.,:=+@%-]+$`)

func shellQuote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
