package shim

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"time"
)

// A Position is a point in a container's output. It counts all earlier output, including output
// that has been deleted, so that a reader can calculate how much output it missed because of
// rotation.
type Position struct {
	File  int64   // number of earlier files
	Lines int64   // number of complete lines, over both streams
	Open  [2]bool // indexed by stream-1: the last line is incomplete
}

// Advance moves the position past a frame.
func (m *Position) Advance(stream byte, data []byte) {
	switch stream {
	case Stdout, Stderr:
		if len(data) > 0 {
			m.Lines += int64(bytes.Count(data, []byte{'\n'}))
			m.Open[stream-1] = data[len(data)-1] != '\n'
		}
	case Rotated:
		if pos, ok := parsePosition(data); ok {
			*m = pos
		}
	}
}

// Frame encodes the position as the first frame of a file.
func (m Position) Frame() []byte {
	out := make([]byte, HeaderLen, HeaderLen+48)
	out = strconv.AppendInt(out, m.File, 10)
	out = strconv.AppendInt(append(out, ' '), m.Lines, 10)
	for _, open := range m.Open {
		out = append(out, ' ', '0')
		if open {
			out[len(out)-1] = '1'
		}
	}
	Header{Stream: Rotated, Len: len(out) - HeaderLen, Time: time.Now().UnixNano()}.Put(out)
	return out
}

func parsePosition(data []byte) (Position, bool) {
	f := strings.Fields(string(data))
	if len(f) < 4 { // a newer shim may add fields
		return Position{}, false
	}
	file, err1 := strconv.ParseInt(f[0], 10, 64)
	lines, err2 := strconv.ParseInt(f[1], 10, 64)
	return Position{File: file, Lines: lines, Open: [2]bool{f[2] == "1", f[3] == "1"}}, err1 == nil && err2 == nil
}

// EndPosition returns the position at the end of a log file.
func EndPosition(path string) Position {
	var m Position
	f, err := os.Open(path)
	if err != nil {
		return m
	}
	defer func() { _ = f.Close() }()
	for c := (cursor{file: f}); ; {
		h, data, err := c.next()
		if err != nil {
			return m
		}
		m.Advance(h.Stream, data)
	}
}

// Notice returns the message for a lost or rotated frame, or "" for container output.
func Notice(stream byte, data []byte) string {
	switch stream {
	case Lost:
		return "[skein: lost " + string(data) + " bytes of output that could not be written]"
	case Rotated:
		if string(data) == "1" {
			return "[skein: 1 line was lost to log rotation before it was read]"
		}
		return "[skein: " + groupDigits(string(data)) + " lines were lost to log rotation before they were read]"
	}
	return ""
}

// groupDigits inserts thousands separators.
func groupDigits(digits string) string {
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}
