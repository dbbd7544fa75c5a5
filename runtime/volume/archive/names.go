package archive

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"io"
	"path"
	"path/filepath"
	"strings"
)

// Names are written as sha256sum does it: a line that begins with a backslash has backslashes,
// newlines and carriage returns escaped.
var (
	escapes   = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`)
	unescapes = strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\r`, "\r")
)

func nameLine(before, name string) string {
	if strings.ContainsAny(name, "\\\n\r") {
		return `\` + before + escapes.Replace(name) + "\n"
	}
	return before + name + "\n"
}

// deletedLine returns the line for a name in the deleted list. Backslashes are not escaped, because
// xargs would not unescape them.
func deletedLine(name string) string {
	if name = path.Join(dataDir, name); strings.Contains(name, "\n") {
		return nameLine("", name)
	}
	return name + "\n"
}

// maxLine is more than the longest escaped path and its checksum.
const maxLine = 3 * maxHeader

// lines calls each with the lines of a list, without the escape mark and the newline.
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

// inData returns the name below data of what a list or a header names.
func inData(name string) (string, error) {
	below, ok := strings.CutPrefix(name, dataDir+"/")
	if !ok || below != path.Clean(below) || !filepath.IsLocal(below) || below == "." || strings.Contains(below, "\x00") {
		return "", damaged("%.200q is no name of a file in a volume", name)
	}
	return below, nil
}

// readDeleted calls gone with the names that a list of deleted files has.
func readDeleted(r io.Reader, gone func(name string) error) error {
	return lines(r, func(line string, escaped bool) error {
		if escaped {
			line = unescapes.Replace(line)
		}
		if line == dataDir {
			return gone(".")
		}
		name, err := inData(line)
		if err != nil {
			return err
		}
		return gone(name)
	})
}

// readSums calls each with the names and sums of a list.
func readSums(r io.Reader, each func(name string, s sum) error) error {
	return lines(r, func(line string, escaped bool) error {
		var s sum
		text, name, ok := strings.Cut(line, "  ")
		if n, err := hex.Decode(s[:], []byte(text[:min(len(text), 2*len(s))])); !ok || err != nil || n != len(s) || len(text) != 2*len(s) {
			return damaged("%.80q is no line of %s", line, sumsFile)
		}
		if escaped {
			name = unescapes.Replace(name)
		}
		if name == sparseSumsFile {
			return nil // listed for sha256sum; each of its lines is compared with a file
		}
		name, err := inData(name)
		if err != nil {
			return err
		}
		return each(name, s)
	})
}
