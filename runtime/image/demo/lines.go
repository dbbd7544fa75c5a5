package main

import (
	"bufio"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
)

// lines appends numbered lines to a file. A line's number is returned only after it has been
// synced, so a client can tell which lines must survive a power loss.
type lines struct {
	dir string

	mu   sync.Mutex
	file *os.File
	last int // number of the last line
}

func newLines(args []string) (*role, error) {
	l := &lines{dir: "/tmp/lines"}
	if len(args) > 0 {
		l.dir = args[0]
	}
	if err := l.open(); err != nil {
		return nil, err
	}
	return &role{name: "lines", routes: map[string]http.HandlerFunc{"GET /lines": l.get, "POST /lines": l.add, "POST /files": l.fill}}, nil
}

// open reads the existing file. It truncates a partial last line, which was never acknowledged.
func (l *lines) open() error {
	if err := os.MkdirAll(l.dir, 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(l.dir, "lines"), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	validBytes := int64(0)
	for in := bufio.NewReader(f); ; l.last++ {
		line, err := in.ReadString('\n')
		if err != nil {
			break
		}
		if line != strconv.Itoa(l.last+1)+"\n" {
			return errors.Join(fmt.Errorf("%s is corrupt: line %d is %q", f.Name(), l.last+1, line), f.Close())
		}
		validBytes += int64(len(line))
	}
	if err := f.Truncate(validBytes); err != nil {
		return errors.Join(err, f.Close())
	}
	_, err = f.Seek(validBytes, 0)
	l.file = f
	return err
}

func (l *lines) get(w http.ResponseWriter, _ *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintln(w, l.last)
}

func (l *lines) add(w http.ResponseWriter, _ *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, err := fmt.Fprintln(l.file, l.last+1)
	if err == nil {
		err = l.file.Sync()
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	l.last++
	fmt.Fprintln(w, l.last)
}

// fill rewrites files with random data. The parameters are the number of files (n), their size in
// KiB (kb), and the step between rewritten files (every).
func (l *lines) fill(w http.ResponseWriter, r *http.Request) {
	n, ok := intParam(w, r, "n", 1_000_000)
	if !ok {
		return
	}
	kb, ok := intParam(w, r, "kb", 1_000_000)
	if !ok {
		return
	}
	every, ok := intParam(w, r, "every", 1_000_000)
	if !ok {
		return
	}
	body := make([]byte, kb<<10)
	for i := 0; i < n && r.Context().Err() == nil; i += max(1, every) {
		_, _ = rand.Read(body) // never fails
		name := filepath.Join(l.dir, "files", strconv.Itoa(i%100), strconv.Itoa(i))
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, body, 0o600)); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
	}
	_, _ = w.Write([]byte("written\n"))
}
