package manifest

import (
	"bytes"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// An opening is a quotation mark or bracket that is not closed on its line.
type opening struct {
	line, column int // 1-based
	mark         byte
	end          int    // document offset where the line's content ends
	closing      []byte // the missing closing marks
}

// closers maps each opening mark to its closing mark.
var closers = map[byte]byte{'"': '"', '\'': '\'', '{': '}', '[': ']'}

// maxOpenings limits how many times a document is parsed in search of an unclosed mark.
const maxOpenings = 50

// unclosed finds a quotation mark or bracket that the user forgot to close. It closes each
// candidate at the end of its line and checks whether the document then parses. The parser's own
// error is less useful, because it points to a later position.
func (c chunk) unclosed() (opening, bool) {
	if len(c.data) > maxSearched {
		return opening{}, false
	}
	tried := 0
	at := 0
	number := 0
	for line := range bytes.Lines(c.data) {
		number++
		o, open := openedIn(line)
		if open && tried < maxOpenings {
			tried++
			o.line = number
			o.end += at
			var n yaml.Node
			if yaml.Unmarshal(slices.Concat(c.data[:o.end], o.closing, c.data[o.end:]), &n) == nil {
				return o, true
			}
		}
		at += len(line)
	}
	return opening{}, false
}

// openedIn finds the last mark that a line opens and does not close.
func openedIn(line []byte) (opening, bool) {
	var open []opening   // marks open at position i
	atValueStart := true // a value may start here
	end := len(bytes.TrimRight(line, " \t\r\n"))
	for i := 0; i < end; i++ {
		b := line[i]
		if n := len(open); n > 0 && (open[n-1].mark == '"' || open[n-1].mark == '\'') {
			switch {
			case b == '\\' && open[n-1].mark == '"':
				i++
			case b == open[n-1].mark:
				open = open[:n-1]
			}
			continue
		}
		switch {
		case b == '#' && (i == 0 || line[i-1] == ' ' || line[i-1] == '\t'):
			end = len(bytes.TrimRight(line[:i], " \t"))
		case (b == '"' || b == '\'' || b == '{' || b == '[') && (atValueStart || len(open) > 0 && b != '\''):
			open = append(open, opening{column: i + 1, mark: b})
		case len(open) > 0 && b == closers[open[len(open)-1].mark]:
			open = open[:len(open)-1]
		}
		if b != ' ' {
			atValueStart = bytes.IndexByte([]byte(":-?,[{"), b) >= 0
		}
	}
	if len(open) == 0 {
		return opening{}, false
	}
	last := open[len(open)-1]
	last.end = end
	for _, o := range slices.Backward(open) {
		last.closing = append(last.closing, closers[o.mark])
	}
	return last, true
}

// toError returns the syntax error. It does not quote the line, which may contain a secret.
func (o opening) toError(offset int) *treeError {
	markName := "bracket"
	if o.mark == '"' || o.mark == '\'' {
		markName = "quotation mark"
	}
	return &treeError{
		line: offset + o.line, syntax: true,
		msg:  fmt.Sprintf("invalid YAML: the %s %c in column %d is not closed", markName, o.mark, o.column),
		hint: fmt.Sprintf("close it with %c", closers[o.mark]),
	}
}
