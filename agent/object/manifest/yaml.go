package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/agent/object/inputsize"
)

// A chunk is the text of one document.
type chunk struct {
	line int // 0-based line of the file on which it starts
	data []byte
}

// split splits a YAML file at its "---" and "..." lines. At the start of a line, these markers
// always end a document, so they cannot be part of a value. A byte-order mark also ends a document,
// because it marks the start of a concatenated file.
func split(data []byte) []chunk {
	var out []chunk
	start := 0
	startLine := 0
	line := 0
	end := func(at int) {
		if c := (chunk{line: startLine, data: data[start:at]}); !blank(c.data) {
			out = append(out, c)
		}
	}
	for at := 0; at < len(data) && len(out) <= maxDocuments; line++ {
		next := len(data)
		if n := bytes.IndexByte(data[at:], '\n'); n >= 0 {
			next = at + n + 1
		}
		if ends, skip := documentMarker(data[at:next]); ends {
			end(at)
			// The rest of the line belongs to the next document.
			start = at + skip
			startLine = line
		}
		at = next
	}
	end(len(data))
	return out
}

// documentMarker reports whether line ends a document, and returns the length of the marker.
func documentMarker(line []byte) (ends bool, skip int) {
	rest := bytes.TrimPrefix(line, byteOrderMark)
	skip = len(line) - len(rest)
	if (bytes.HasPrefix(rest, []byte("---")) || bytes.HasPrefix(rest, []byte("..."))) &&
		(len(rest) == 3 || strings.IndexByte(" \t\r\n", rest[3]) >= 0) {
		skip += 3
	}
	return skip > 0, skip
}

// byteOrderMark is the UTF-8 BOM, which some editors write at the start of a file.
var byteOrderMark = []byte("\ufeff")

// blank reports whether a document holds only comments and directives.
func blank(data []byte) bool {
	for line := range bytes.Lines(data) {
		line = bytes.TrimSpace(line)
		if len(line) > 0 && line[0] != '#' && line[0] != '%' {
			return false
		}
	}
	return true
}

// read parses a file into its documents, enforcing the input limits. Null documents are skipped.
// m may be nil.
func read(data []byte, m *meter) ([]*value, error) {
	data = bytes.TrimPrefix(data, byteOrderMark)
	if len(data) > maxManifest {
		return nil, &treeError{line: 1, msg: fmt.Sprintf("is larger than %d MiB", maxManifest>>20)}
	}
	if bytes.IndexByte(data, 0) >= 0 {
		return nil, &treeError{line: 1, msg: "is not a text file: it has NUL bytes", hint: "if it is in UTF-16, save it as UTF-8"}
	}
	if !utf8.Valid(data) {
		return nil, &treeError{line: 1 + bytes.Count(data[:invalidUTF8(data)], []byte("\n")), msg: "is not valid UTF-8", hint: "save it as UTF-8"}
	}
	if err := m.parse(data); err != nil {
		return nil, err
	}
	data = withLineFeeds(data)
	if first := bytes.TrimLeft(data, " \t\r\n"); len(first) > 0 && (first[0] == '{' || first[0] == '[') {
		docs, jsonErr := readJSONFrom(data, 0, m)
		var treeErr *treeError
		if !errors.As(jsonErr, &treeErr) || !treeErr.syntax {
			return docs, jsonErr
		}
		if docs, err := readYAML(data, m); err == nil {
			return docs, nil // YAML flow style looks like JSON
		}
		return nil, jsonErr
	}
	return readYAML(data, m)
}

func invalidUTF8(data []byte) int {
	at := 0
	for at < len(data) {
		r, n := utf8.DecodeRune(data[at:])
		if r == utf8.RuneError && n == 1 {
			break
		}
		at += n
	}
	return at
}

func readYAML(data []byte, m *meter) ([]*value, error) {
	chunks := split(data)
	if len(chunks) > maxDocuments {
		return nil, &treeError{line: 1 + chunks[maxDocuments].line, msg: fmt.Sprintf("contains more than %d documents", maxDocuments)}
	}
	var docs []*value
	total := fileBudget{meter: m}
	for _, c := range chunks {
		if list, err := c.json(m); err == nil && list != nil {
			if err := total.spend(list...); err != nil {
				return nil, err
			}
			docs = append(docs, list...)
			continue
		}
		if err := c.check(); err != nil {
			return nil, err
		}
		n, err := c.parse()
		if err != nil {
			return nil, err
		}
		v, err := fromYAML(n, c.line)
		if err != nil {
			return nil, err
		}
		if err := total.spend(v); err != nil {
			return nil, err
		}
		if v.shape != null {
			docs = append(docs, v)
		}
	}
	return docs, nil
}

// json parses the chunk as JSON, or returns nil if it is not a JSON object. Concatenated files may
// mix JSON and YAML, and the YAML parser rejects JSON that is indented with tabs.
func (c chunk) json(m *meter) ([]*value, error) {
	if first := bytes.TrimLeft(c.data, " \t\r\n"); len(first) == 0 || first[0] != '{' {
		return nil, nil
	}
	return readJSONFrom(c.data, c.line, m)
}

// maxMarks limits the number of characters that can start a YAML value. It is checked before
// parsing, because each parsed value takes about 300 bytes of memory.
const maxMarks = 3 * maxNodes

// check rejects a document that would be expensive to parse.
func (c chunk) check() error {
	if len(c.data) > maxDocument {
		return &treeError{line: c.line + 1, msg: fmt.Sprintf("document is larger than %d MiB", maxDocument>>20)}
	}
	if inputsize.Marks(c.data) > maxMarks {
		return &treeError{line: c.line + 1, msg: fmt.Sprintf("contains more than %d values", maxNodes)}
	}
	return nil
}

// parse parses the chunk's single document.
func (c chunk) parse() (*yaml.Node, error) {
	dec := yaml.NewDecoder(bytes.NewReader(c.data))
	var n, more yaml.Node
	if err := dec.Decode(&n); err != nil {
		return nil, c.syntax(err)
	}
	if err := dec.Decode(&more); !errors.Is(err, io.EOF) { // the parser stops at the apparent end of a document
		if err == nil {
			err = fmt.Errorf("line %d: missing --- before this document", more.Line)
		}
		return nil, c.syntax(err)
	}
	return &n, nil
}

var yamlLine = regexp.MustCompile(`^(?:yaml: )?(?:line (\d+): )?(.*)$`)

// maxSearched is the size limit for parsing a document repeatedly to locate an error.
const maxSearched = 256 << 10

// unreadableFrom returns the first line at which parsing fails with the given reason, or 0 if that
// line cannot be determined. The parser's own error points to the previous line, or to the start of
// the enclosing structure.
func (c chunk) unreadableFrom(reason string) int {
	if len(c.data) > maxSearched {
		return 0
	}
	var ends []int
	at := 0
	for line := range bytes.Lines(c.data) {
		at += len(line)
		ends = append(ends, at)
	}
	n := sort.Search(len(ends), func(i int) bool {
		var n yaml.Node
		err := yaml.Unmarshal(c.data[:ends[i]], &n)
		return err != nil && strings.HasSuffix(err.Error(), reason)
	})
	if n == len(ends) {
		return 0
	}
	return n + 1
}

// syntax converts a parser error to a treeError with a line number in the file.
func (c chunk) syntax(err error) error {
	if o, found := c.unclosed(); found {
		return o.toError(c.line)
	}
	m := yamlLine.FindStringSubmatch(strings.SplitN(err.Error(), "\n", 2)[0])
	out := &treeError{line: c.line + 1, syntax: true, msg: "invalid YAML: " + err.Error()}
	if m == nil {
		return out
	}
	out.msg = "invalid YAML: " + m[2]
	if n, err := strconv.Atoi(m[1]); err == nil {
		out.line = c.line + n
	}
	badIndent := m[2] == "did not find expected key" || m[2] == "did not find expected '-' indicator"
	if badIndent || strings.HasPrefix(m[2], "found a tab") {
		if n := c.unreadableFrom(m[2]); n > 0 {
			out.line = c.line + n
		}
	}
	if badIndent {
		out.hint = "align the line with its siblings"
	}
	for line := range bytes.Lines(c.data) {
		if indent := line[:len(line)-len(bytes.TrimLeft(line, " \t"))]; bytes.ContainsRune(indent, '\t') {
			out.hint = "indent with spaces; YAML does not allow tabs"
			break
		}
		if bytes.HasPrefix(bytes.TrimSpace(line), []byte("//")) {
			out.hint = "remove lines that start with //; JSON has no comments, and YAML comments start with #"
			break
		}
	}
	return out
}
