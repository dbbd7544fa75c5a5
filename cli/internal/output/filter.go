package output

import (
	"bytes"
	"io"
	"sync"
	"unicode"
	"unicode/utf8"
)

// A Filter protects a terminal from text that other users wrote. It passes text, tabs, line breaks
// and colors. It removes all other control characters and escape sequences, which could overwrite
// output, set the clipboard or make the terminal send input. A sequence may span several writes.
type Filter struct {
	w io.Writer

	mu      sync.Mutex
	state   filterState
	partial []byte // an incomplete UTF-8 character
	params  []byte // of the current control sequence
	colored bool   // the last color sequence was not a reset
}

type filterState int

const (
	inText    filterState = iota
	afterCR               // a carriage return passes only before a line feed
	afterEsc              // the next character selects the type of sequence
	inEscape              // a short sequence, such as ESC ( B
	inControl             // ESC [
	inString              // ESC ], ESC P and others that end with BEL or ESC \
)

// maxParams limits the parameters of a color sequence, in bytes.
const maxParams = 64

// NewFilter returns a Filter that writes to the terminal w.
func NewFilter(w io.Writer) *Filter { return &Filter{w: w} }

func (f *Filter) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	text := append(f.partial, p...)
	out := make([]byte, 0, len(p))
	for utf8.FullRune(text) {
		r, size := utf8.DecodeRune(text)
		text = text[size:]
		out = f.next(out, r)
	}
	f.partial = bytes.Clone(text)
	if len(out) > 0 {
		if _, err := f.w.Write(out); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// next appends the output for one character.
func (f *Filter) next(out []byte, r rune) []byte {
	state := f.state
	f.state = inText
	if state == afterCR {
		if r == '\n' {
			return append(out, "\r\n"...)
		}
		if r != '\r' {
			out = append(out, ' ')
		}
		state = inText
	}
	switch {
	case r == '\n': // ends any sequence, so that a broken one cannot hide later lines
		return append(out, '\n')
	case r == '\x1b':
		f.state = afterEsc
	case state == inString:
		if r != '\a' && r != '\u009c' {
			f.state = inString
		}
	case state == afterEsc && r == '[':
		f.state = inControl
		f.params = f.params[:0]
	case state == afterEsc && bytes.ContainsRune([]byte("]PX^_"), r):
		f.state = inString
	case state == afterEsc || state == inEscape:
		if r >= ' ' && r <= '/' {
			f.state = inEscape
		}
	case state == inControl && r >= ' ' && r <= '?':
		f.state = inControl
		if len(f.params) <= maxParams {
			f.params = append(f.params, byte(r))
		}
	case state == inControl:
		if r == 'm' && len(f.params) <= maxParams && len(bytes.Trim(f.params, "0123456789;:")) == 0 {
			f.colored = len(bytes.Trim(f.params, "0")) > 0
			return append(append(append(out, "\x1b["...), f.params...), 'm')
		}
	case r == '\r':
		f.state = afterCR
	case r == '\t' || !unicode.IsControl(r):
		return utf8.AppendRune(out, r)
	}
	return out
}

// Reset restores the terminal's default colors if the text left others in effect.
func (f *Filter) Reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.colored {
		f.colored = false
		_, _ = io.WriteString(f.w, "\x1b[0m") // the command has ended
	}
}
