package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strings"
	"sync"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

var (
	// fence matches a Markdown code fence in the first column. Such a line is never valid YAML
	// content, because a fence inside a block scalar is indented.
	fence       = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("^(```|~~~)[\\w `~-]*\\s*$") })
	servicesKey = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^(services|include)\s*:`) })
	kindKey     = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^(kind|apiVersion)\s*:`) })
	yamlPrefix  = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^yaml: (unmarshal errors: )?(line \d+: )?`) })
)

// Classify reports whether UTF-8 text is a Compose file or a Kubernetes manifest. Invalid YAML is
// classified by its top-level keys and file name, so that the right parser reports the error. So is
// a file that is too large to parse. An override file without services is neither.
func Classify(name string, text []byte) (isCompose, isManifest bool) {
	var top map[string]yaml.Node
	tooLarge := len(text) > maxSourceBytes || hasTooManyItems(text)
	if tooLarge || yaml.Unmarshal(text, &top) != nil || len(top) == 0 {
		isManifest = kindKey().Match(text)
		return !isManifest && (servicesKey().Match(text) || IsComposeFileName(name)), isManifest
	}
	_, isManifest = top["kind"]
	return !isManifest && (top["services"].Kind != 0 || top["include"].Kind != 0 || IsComposeFileName(name)), isManifest
}

const saveAsUTF8 = "save the file as UTF-8"

// plainYAML returns a Compose file as UTF-8. Line numbers are preserved.
func plainYAML(displayName string, data []byte) ([]byte, error) {
	text := textutil.Decode(data)
	if notes := checkNUL(displayName, text); notes != nil {
		return nil, Refusals(notes)
	}

	lines := slices.Collect(bytes.Lines(text))
	if i := slices.IndexFunc(lines, fence().Match); i >= 0 {
		return nil, Refusals{{At: lineAt(displayName, i+1), Text: "the line is a Markdown code fence, not YAML", Hint: "keep only the lines inside the code block"}}
	}

	if utf8.Valid(text) || hasTooManyItems(text) { // checkSize refuses the latter
		return text, nil
	}
	// Invalid UTF-8 is harmless in comments. Refuse it in values, because the actual encoding is
	// unknown.
	const marker = "\uf8ff\ufffd"
	text = bytes.ToValidUTF8(text, []byte(marker))
	documents, _ := parseYAML(text) // the loader reports syntax errors
	for len(documents) > 0 {
		node := documents[0]
		documents = append(documents[1:], node.Content...)
		if strings.Contains(node.Value, marker) {
			line := node.Line + max(0, slices.IndexFunc(lines[min(node.Line-1, len(lines)):], func(l []byte) bool { return !utf8.Valid(l) }))
			return nil, Refusals{{At: lineAt(displayName, line), Text: notUTF8, Hint: saveAsUTF8}}
		}
	}
	return text, nil
}

const notUTF8 = "the line is not valid UTF-8; the file may be in Latin-1 or Windows-1252"

// checkNUL returns a refusal if text has a NUL byte. Such text can be valid UTF-8, and a parser would
// not name the cause.
func checkNUL(displayName string, text []byte) []Note {
	before, _, found := bytes.Cut(text, []byte{0})
	if !found {
		return nil
	}
	line := 1 + bytes.Count(before, []byte("\n"))
	return []Note{{At: lineAt(displayName, line), Text: hasNUL, Hint: saveAsUTF8}}
}

const hasNUL = "the line has a NUL byte; the file may be in UTF-16"

// hasContent reports whether a line is neither blank nor a comment.
func hasContent(line []byte) bool {
	line = bytes.TrimSpace(line)
	return len(line) > 0 && line[0] != '#'
}

func lineAt(file string, line int) string { return fmt.Sprintf("%s:%d", file, line) }

// parseYAML returns the documents of a file up to the first error.
func parseYAML(text []byte) ([]*yaml.Node, error) {
	var documents []*yaml.Node
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		document := new(yaml.Node)
		if err := decoder.Decode(document); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return documents, err
		}
		documents = append(documents, document)
	}
}

// yamlError returns the first syntax error or duplicate key in text as one line, or "".
func yamlError(text []byte) string {
	documents, err := parseYAML(text)
	for _, document := range documents {
		if err == nil {
			err = document.Decode(new(any))
		}
	}
	if err == nil {
		return ""
	}
	return oneLine(err)
}

// CheckSyntax returns [Refusals] with the line at which text stops being valid YAML, or nil.
func CheckSyntax(displayName string, text []byte) error {
	lines := slices.Collect(bytes.Lines(text))
	for i, line := range lines {
		if bytes.HasPrefix(bytes.TrimLeft(line, " "), []byte("\u00a0")) {
			return Refusals{{At: lineAt(displayName, i+1), Text: "the line is indented with non-breaking spaces, probably copied from a web page", Hint: "replace them with ordinary spaces"}}
		}
		if oddSeparator().Match(line) {
			return Refusals{{At: lineAt(displayName, i+1), Text: oddSpaceText, Hint: oddSpaceHint}}
		}
	}
	message := yamlError(text)
	if message == "" {
		return nil
	}
	// The parser often reports the line where the enclosing block starts, or no line at all. Find
	// the shortest prefix of the file that gives the same error. The last line of that prefix
	// causes the error.
	i := sort.Search(len(lines)-1, func(i int) bool { return yamlError(bytes.Join(lines[:i+1], nil)) == message })
	note := Note{At: lineAt(displayName, i+1), Text: "invalid YAML: " + yamlPrefix().ReplaceAllString(message, "")}
	if bytes.HasPrefix(bytes.TrimLeft(lines[i], " "), []byte("\t")) {
		note.Hint = "indent with spaces, not tabs"
	}
	return Refusals{note}
}

const (
	oddSpaceText = "the line has a non-breaking space, probably copied from a web page"
	oddSpaceHint = "replace it with an ordinary space"
)

// oddSeparator matches a non-breaking space after a key or a list marker, where YAML needs a space.
var oddSeparator = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^ *(-|(- +)?[\w.-]+:)\x{a0}`) })

// nameOddSpaces extends the refusals of lines with a non-breaking space, because they quote it like an
// ordinary one. It returns other errors unchanged.
func (s *sources) nameOddSpaces(err error) error {
	notes, ok := errors.AsType[Refusals](err)
	if !ok {
		return err
	}

	hasOddSpace := map[string]bool{}
	for _, file := range slices.Concat(s.files, s.referenced) {
		for i, line := range bytes.Split(file.text, []byte("\n")) {
			content, _, _ := bytes.Cut(line, []byte(" #"))
			if bytes.ContainsRune(content, '\u00a0') {
				hasOddSpace[lineAt(file.displayName, i+1)] = true
			}
		}
	}

	for i, note := range notes {
		if hasOddSpace[note.At] && !strings.Contains(note.Text, "non-breaking") {
			notes[i].Text += "; " + oddSpaceText
			notes[i].Hint = oddSpaceHint
		}
	}
	return err
}
