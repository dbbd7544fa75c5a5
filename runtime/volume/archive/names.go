package archive

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"io"
	"path"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// Names are escaped as in sha256sum: a line that starts with a backslash has its backslashes,
// newlines and carriage returns escaped.
var (
	escapes   = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`)
	unescapes = strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\r`, "\r")
)

func nameLine(prefix, name string) string {
	if strings.ContainsAny(name, "\\\n\r") {
		return `\` + prefix + escapes.Replace(name) + "\n"
	}
	return prefix + name + "\n"
}

// covers reports whether set contains name or one of its ancestors.
func covers(set map[string]bool, name string) bool {
	if len(set) == 0 {
		return false
	}
	for !set[name] {
		cut := strings.LastIndexByte(name, '/')
		if cut < 0 {
			return set["."]
		}
		name = name[:cut]
	}
	return true
}

// maxLine is more than the longest escaped path and its checksum.
const maxLine = 3 * sparsetar.MaxHeader

// lines calls each for every line of a list, without the leading escape mark and the newline.
func lines(r io.Reader, each func(line string, escaped bool) error) error {
	in := bufio.NewScanner(r)
	in.Buffer(nil, maxLine)
	in.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		// Unlike bufio.ScanLines, keep carriage returns.
		if line, _, ok := bytes.Cut(data, []byte{'\n'}); ok {
			return len(line) + 1, line, nil
		}
		if atEOF && len(data) > 0 {
			return 0, nil, damaged("unterminated line in a list of names")
		}
		return 0, nil, nil
	})
	for in.Scan() {
		if err := each(strings.CutPrefix(in.Text(), `\`)); err != nil {
			return err
		}
	}
	return in.Err()
}

// dataPath validates a name from a list or header and returns it relative to the data directory.
func dataPath(name string) (string, error) {
	rel, ok := strings.CutPrefix(name, dataDir+"/")
	if !ok || rel != path.Clean(rel) || !filepath.IsLocal(rel) || rel == "." || strings.Contains(rel, "\x00") {
		return "", damaged("invalid file name %.200q", name)
	}
	return rel, nil
}

// readDeleted calls remove for each name in a deleted list.
func readDeleted(r io.Reader, remove func(name string) error) error {
	return lines(r, func(line string, escaped bool) error {
		if escaped {
			line = unescapes.Replace(line)
		}
		if line == dataDir {
			return remove(".")
		}
		name, err := dataPath(line)
		if err != nil {
			return err
		}
		return remove(name)
	})
}

// readSums calls each for every name and checksum in a list.
func readSums(r io.Reader, each func(name string, s sum) error) error {
	return lines(r, func(line string, escaped bool) error {
		var s sum
		text, name, ok := strings.Cut(line, "  ")
		if n, err := hex.Decode(s[:], []byte(text[:min(len(text), 2*len(s))])); !ok || err != nil || n != len(s) || len(text) != 2*len(s) {
			return damaged("invalid line %.80q in %s", line, sumsFile)
		}
		if escaped {
			name = unescapes.Replace(name)
		}
		if name == sparseSumsFile || name == blockSumsFile {
			return nil // listed only for sha256sum; its lines are verified individually
		}
		name, err := dataPath(name)
		if err != nil {
			return err
		}
		return each(name, s)
	})
}
