package logstream

import (
	"bufio"
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A very long line without a newline is printed in full, and only a bounded part of it is buffered.
func TestMergerHugeLine(t *testing.T) {
	var out bytes.Buffer
	m := &Merger{Session: &cmdutil.Session{}, W: bufio.NewWriter(&out), Pods: map[string]*Source{}, Lines: map[string]*Line{}}
	piece := bytes.Repeat([]byte("0123456789abcde\x00"), 1<<10)
	const pieces = 100 << 20 / (16 << 10)
	for i := range pieces {
		if err := m.handle(&skeinv1.LogsResponse{Pod: "p", Container: "c", TimeUnixNano: int64(i + 1), Line: piece, Partial: true}); err != nil {
			t.Fatal(err)
		}
		if buffered := cap(m.Lines["p/c"].stdout); buffered > 4*maxLineBytes {
			t.Fatalf("%d bytes are buffered after %d pieces", buffered, i)
		}
	}
	if err := m.finish(); err != nil {
		t.Fatal(err)
	}
	if got, want := out.Len(), pieces*len(piece)+1; got != want || bytes.Count(out.Bytes(), []byte("\n")) != 1 {
		t.Errorf("%d bytes in %d lines, want %d in one", got, bytes.Count(out.Bytes(), []byte("\n")), want)
	}
}

// A line from another container must not appear in the middle of a long line.
func TestMergerInterleavesLongLine(t *testing.T) {
	var out bytes.Buffer
	m := &Merger{Session: &cmdutil.Session{}, W: bufio.NewWriter(&out), Pods: map[string]*Source{}, Lines: map[string]*Line{}, Label: labelPod}
	long := []byte(strings.Repeat("x", maxLineBytes))
	send := func(pod string, at int64, text []byte, more bool) {
		t.Helper()
		if err := m.handle(&skeinv1.LogsResponse{Pod: pod, Container: "c", TimeUnixNano: at, Line: text, Partial: more}); err != nil {
			t.Fatal(err)
		}
	}
	send("a", 1, long, true)
	send("a", 2, long, true)
	send("b", 3, []byte("hello"), false)
	send("a", 4, []byte("end"), false)
	if err := m.W.Flush(); err != nil {
		t.Fatal(err)
	}
	want := "a | " + string(long) + string(long) + "\nb | hello\na | end\n"
	if out.String() != want {
		t.Errorf("printed %d bytes, want %d", out.Len(), len(want))
	}
}

func TestMergerJoinsTheLinesOfEachStream(t *testing.T) {
	messages := []*skeinv1.LogsResponse{
		{TimeUnixNano: 1, Line: []byte("a long "), Partial: true},
		{TimeUnixNano: 2, Line: []byte("an error"), Stderr: true},
		{TimeUnixNano: 2, Line: []byte("unfinished"), Stderr: true, Partial: true},
		{TimeUnixNano: 3, Line: []byte("line")},
	}

	for received := range len(messages) + 1 { // before the stream breaks, and starts again
		var out bytes.Buffer
		m := &Merger{Session: &cmdutil.Session{Now: time.Now}, W: bufio.NewWriter(&out), Pods: map[string]*Source{}, Lines: map[string]*Line{}}
		send := func(batch []*skeinv1.LogsResponse) {
			for _, message := range batch {
				if err := m.handle(message); err != nil {
					t.Fatal(err)
				}
			}
		}

		send(messages[:received])
		m.resume(&skeinv1.LogsRequest{})
		send(messages)
		if err := m.finish(); err != nil {
			t.Fatal(err)
		}
		if got, want := out.String(), "an error\na long line\nunfinished\n"; got != want {
			t.Errorf("with a break after %d messages, printed %q, want %q", received, got, want)
		}
	}
}

func TestMergerReportsGapAfterReconnect(t *testing.T) {
	for resumeAt, wantGap := range map[int64]bool{1: false, 2: false, 3: true} {
		var out, notes bytes.Buffer
		m := &Merger{Session: &cmdutil.Session{Stderr: &notes, Now: time.Now}, W: bufio.NewWriter(&out), Pods: map[string]*Source{}, Lines: map[string]*Line{}}
		for i, at := range []int64{2, resumeAt, 4} {
			if err := m.handle(&skeinv1.LogsResponse{Pod: "p", TimeUnixNano: at}); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				m.resume(&skeinv1.LogsRequest{})
			}
		}
		if strings.Contains(notes.String(), "may be missing") != wantGap {
			t.Errorf("resumed at %d after line 2: notes = %q, want a gap: %t", resumeAt, notes.String(), wantGap)
		}
	}
}
