package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A fakeLog writes a container's log files as the shim does.
type fakeLog struct {
	t   *testing.T
	dir string
}

func newFakeLog(t *testing.T, d Dir, id string) fakeLog {
	t.Helper()
	dir := d.LogDir(id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return fakeLog{t, dir}
}

func frame(stream byte, seconds int64, text string) []byte {
	var head [HeaderLen]byte
	Header{Stream: stream, Len: len(text), Time: seconds * int64(time.Second)}.Put(head[:])
	return append(head[:], text...)
}

func (p fakeLog) add(data ...[]byte) {
	p.t.Helper()
	f, err := os.OpenFile(filepath.Join(p.dir, CurrentLog), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer f.Close()
	for _, d := range data {
		if _, err := f.Write(d); err != nil {
			p.t.Fatal(err)
		}
	}
}

func (p fakeLog) rotate() {
	p.t.Helper()
	if err := os.Rename(filepath.Join(p.dir, CurrentLog), filepath.Join(p.dir, RotatedLog)); err != nil {
		p.t.Fatal(err)
	}
}

func (p fakeLog) end() {
	p.t.Helper()
	if err := os.WriteFile(filepath.Join(p.dir, ClosedFile), nil, 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func show(l Line) string {
	mark := ""
	if l.Partial {
		mark = "…"
	}
	return fmt.Sprintf("%d %d %s%s", l.Time.Unix(), l.Stream, l.Text, mark)
}

func TestReadLog(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		write func(p fakeLog)
		opt   ReadOptions
		want  []string
	}{
		"empty log": {write: func(fakeLog) {}, opt: ReadOptions{Tail: -1}},
		"streams keep their order": {
			write: func(p fakeLog) { p.add(frame(1, 1, "a\nb\n"), frame(2, 2, "oops\n"), frame(1, 3, "c\n")) },
			opt:   ReadOptions{Tail: -1}, want: []string{"1 1 a", "1 1 b", "2 2 oops", "3 1 c"},
		},
		"split line has the time of its first byte": {
			write: func(p fakeLog) { p.add(frame(1, 1, "hel"), frame(2, 2, "x\n"), frame(1, 3, "lo\n")) },
			opt:   ReadOptions{Tail: -1}, want: []string{"2 2 x", "1 1 hello"},
		},
		"unterminated line is partial": {
			write: func(p fakeLog) { p.add(frame(1, 1, "a\nprompt> ")) },
			opt:   ReadOptions{Tail: -1}, want: []string{"1 1 a", "1 1 prompt> …"},
		},
		"last line of a closed log is complete": {
			write: func(p fakeLog) { p.add(frame(1, 1, "bye")); p.end() },
			opt:   ReadOptions{Tail: -1}, want: []string{"1 1 bye"},
		},
		"exact read adds no line end to a closed log": {
			write: func(p fakeLog) { p.add(frame(1, 1, "a\nbye")); p.end() },
			opt:   ReadOptions{Tail: -1, Exact: true}, want: []string{"1 1 a", "1 1 bye…"},
		},
		"older file comes first": {
			write: func(p fakeLog) { p.add(frame(1, 1, "old\nhal")); p.rotate(); p.add(frame(1, 2, "f\nnew\n")) },
			opt:   ReadOptions{Tail: -1}, want: []string{"1 1 old", "1 1 half", "2 1 new"},
		},
		"tail": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n2\n")); p.rotate(); p.add(frame(1, 2, "3\n4\n")) },
			opt:   ReadOptions{Tail: 3}, want: []string{"1 1 2", "2 1 3", "2 1 4"},
		},
		"tail longer than the log": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n")) }, opt: ReadOptions{Tail: 5}, want: []string{"1 1 1"},
		},
		"tail zero": {write: func(p fakeLog) { p.add(frame(1, 1, "1\n")) }, opt: ReadOptions{Tail: 0}},
		"since": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n"), frame(1, 2, "2\n"), frame(1, 3, "3\n")) },
			opt:   ReadOptions{Tail: -1, Since: time.Unix(2, 0)}, want: []string{"2 1 2", "3 1 3"},
		},
		"since and tail": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n"), frame(1, 2, "2\n"), frame(1, 3, "3\n")) },
			opt:   ReadOptions{Tail: 1, Since: time.Unix(2, 0)}, want: []string{"3 1 3"},
		},
		"truncated frame is skipped": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n"), frame(1, 2, "torn apart\n")[:20], frame(1, 3, "3\n")) },
			opt:   ReadOptions{Tail: -1}, want: []string{"1 1 1", "3 1 3"},
		},
		"zeros are skipped": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n"), make([]byte, 5000), frame(1, 3, "3\n")) },
			opt:   ReadOptions{Tail: -1}, want: []string{"1 1 1", "3 1 3"},
		},
		"lost output is reported": {
			write: func(p fakeLog) { p.add(frame(1, 1, "1\n"), frame(Lost, 2, "77"), frame(1, 3, "3\n")) },
			opt:   ReadOptions{Tail: -1},
			want:  []string{"1 1 1", "2 2 [skein: lost 77 bytes of output that could not be written]", "3 1 3"},
		},
		"line is not joined across a loss": {
			write: func(p fakeLog) { p.add(frame(1, 1, "ha"), frame(Lost, 2, "7"), frame(1, 3, "lf\n")) },
			opt:   ReadOptions{Tail: -1},
			want:  []string{"1 1 ha", "2 2 [skein: lost 7 bytes of output that could not be written]", "3 1 lf"},
		},
		"partial first line is dropped": {
			write: func(p fakeLog) {
				p.add(Position{File: 7, Lines: 90, Open: [2]bool{true, false}}.Frame(), frame(1, 1, "rest of "), frame(2, 1, "oops\n"), frame(1, 2, "one\nwhole\n"))
			},
			opt: ReadOptions{Tail: -1}, want: []string{"1 2 oops", "2 1 whole"},
		},
		"partial first line is dropped only up to MaxLine": {
			write: func(p fakeLog) {
				p.add(Position{File: 7, Open: [2]bool{true, false}}.Frame(), frame(1, 1, strings.Repeat(".", MaxLine)+"100%"))
			},
			opt: ReadOptions{Tail: -1}, want: []string{"1 1 100%…"},
		},
		"since in the middle of a line": {
			write: func(p fakeLog) { p.add(frame(1, 1, "hal"), frame(1, 2, "f\n2\n")) },
			opt:   ReadOptions{Tail: -1, Since: time.Unix(2, 0)}, want: []string{"2 1 2"},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			d := newDir(t)
			tt.write(newFakeLog(t, d, "c"))
			var got []string
			if err := d.ReadLog(t.Context(), "c", tt.opt, func(l Line) error { got = append(got, show(l)); return nil }); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("lines (-want +got):\n%s", diff)
			}
		})
	}
}

func TestReadLogFollowsThroughRotations(t *testing.T) {
	t.Parallel()
	d := newDir(t)
	p := newFakeLog(t, d, "c")
	p.add(frame(1, 1, "0\n"))
	n := 0
	err := d.ReadLog(t.Context(), "c", ReadOptions{Tail: -1, Follow: true}, func(l Line) error {
		if got, want := string(l.Text), fmt.Sprint(n); got != want {
			t.Errorf("line %q, want %q", got, want)
		}

		n++
		if n > 200 {
			return nil
		}
		// Write the next line only now, rotating every third time.
		if n%3 == 0 {
			p.rotate()
		}
		if n == 200 {
			p.add(frame(1, 2, "200\n"))
			p.end()
			return nil
		}
		p.add(frame(1, 2, fmt.Sprintf("%d\n", n)))
		return nil
	})
	if err != nil || n != 201 {
		t.Errorf("read %d lines, %v; want 201", n, err)
	}
}

func TestReadLogEnds(t *testing.T) {
	t.Parallel()
	t.Run("callback error", func(t *testing.T) {
		d := newDir(t)
		newFakeLog(t, d, "c").add(frame(1, 1, "1\n2\n"))
		want := errors.New("enough")
		if err := d.ReadLog(t.Context(), "c", ReadOptions{Tail: -1}, func(Line) error { return want }); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	})
	t.Run("canceled while following", func(t *testing.T) {
		d := newDir(t)
		newFakeLog(t, d, "c").add(frame(1, 1, "1\n"))
		ctx, cancel := context.WithCancel(t.Context())
		err := d.ReadLog(ctx, "c", ReadOptions{Tail: -1, Follow: true}, func(Line) error { cancel(); return nil })
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want %v", err, context.Canceled)
		}
	})
	t.Run("log removed", func(t *testing.T) {
		d := newDir(t)
		newFakeLog(t, d, "c").add(frame(1, 1, "1\n"))
		err := d.ReadLog(t.Context(), "c", ReadOptions{Tail: -1, Follow: true}, func(Line) error { return d.RemoveLog("c") })
		if err != nil {
			t.Error(err)
		}
	})
}

func TestClosedLogIsNotWatched(t *testing.T) {
	d := Dir(t.TempDir())
	if err := d.Create(); err != nil {
		t.Fatal(err)
	}
	log := newFakeLog(t, d, "c")

	for _, wantClosed := range []bool{false, true} {
		r := &reader{dir: d.LogDir("c")}
		closed, err := r.begin(true)
		watched := r.watch != nil
		r.close()
		if err != nil || closed != wantClosed || watched == wantClosed {
			t.Errorf("closed = %v, watched = %v, err = %v; want closed = %v and a watch only if open", closed, watched, err, wantClosed)
		}
		log.end()
	}
}

func FuzzCursor(f *testing.F) {
	f.Add([]byte{}, 0)
	f.Add(append(frame(1, 1, "hello\n"), frame(2, 2, "x")...), 7)
	f.Add([]byte(strings.Repeat("\xf5sk", 40)), 3)
	f.Fuzz(func(t *testing.T, data []byte, cut int) {
		path := filepath.Join(t.TempDir(), "log")
		good := frame(1, 9, "the last line stands\n")
		if cut >= 0 && cut < len(data) {
			data = data[:cut]
		}
		if err := os.WriteFile(path, append(data, good...), 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		c := cursor{file: file}
		last := ""
		for {
			_, text, err := c.next()
			if err != nil {
				break
			}
			last = string(text)
		}
		// Random data can look like the header of a frame that is longer than the file, and then
		// hides the last frame.
		if !strings.Contains(string(data), "\xf5sk") && last != "the last line stands\n" {
			t.Errorf("the frame after %q was not found", data)
		}
	})
}
