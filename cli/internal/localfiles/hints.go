package localfiles

import (
	"fmt"
	"os"
	"path"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// No hint has a command that writes to a volume. Only the user can distinguish an edited setting from
// the stale copy of a database.

// ConflictHint explains how to proceed if both the user and a service have changed a file.
const ConflictHint = "save your version of that file elsewhere, apply once with the volume's version in its place, and then repeat your edit"

// CopyHint explains how to update a volume that apply cannot update.
func CopyHint(dir compose.LocalCopy) string {
	if dir.ReadOnly && !dir.IsFile {
		return `if no service writes to the volume, replace its files using "skein volume import" with --replace`
	}

	to := ""
	if dir.Target != "" {
		to = " to deploy/" + dir.App + ":" + dir.Target
	}
	return `use "skein cp" to copy only the files that you edited` + to + ", and then restore their owners; " +
		"never copy a file that the service writes, such as a database"
}

// SaveCommand returns the command that saves the data of a claim in a new file in the current directory.
// It needs no running Pod.
func SaveCommand(claim string) string {
	return "skein volume backup " + claim + " " + unusedName(claim, ".tar.zst") + " --only"
}

// fetchCommand returns a command that gets the volume's version of a file.
func fetchCommand(dir compose.LocalCopy, name string) string {
	if dir.Target == "" {
		return SaveCommand(dir.Claim)
	}

	source := dir.Target
	if !dir.IsFile {
		source = path.Join(source, name)
	}
	return "skein cp " + textutil.ShellQuote("deploy/"+dir.App+":"+source) + " " + unusedName(path.Base(name), ".from-volume")
}

// unusedName returns a quoted path in the current directory that does not exist.
func unusedName(base, suffix string) string {
	name := base + suffix
	for i := 2; ; i++ {
		if _, err := os.Lstat(name); err != nil {
			return textutil.ShellQuote("./" + name)
		}
		name = fmt.Sprint(base, "-", i, suffix)
	}
}
