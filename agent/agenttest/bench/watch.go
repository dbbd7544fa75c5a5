package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/notify"
)

// A podWatch follows "skein get pods -w". Asking again and again would take a core from what
// is measured, and add the time of a command to it.
type podWatch struct {
	stop    func()
	changed notify.Signal
	ended   chan struct{}

	mu    sync.Mutex
	ready map[string]string // nodes, by the names of ready Pods
}

// followPods follows the Pods as a node tells of them. The caller stops it.
func (l *lab) followPods(node string) (*podWatch, error) {
	ctx, cancel := context.WithCancel(l.ctx)
	socket := filepath.Join("/run/skein/lab", labName, node, "skein.sock")
	cmd := exec.CommandContext(ctx, filepath.Join(l.b.bin, "skein"), "--socket", socket, "get", "pods", "-w", "-o", "wide", "--no-headers") //nolint:gosec // our own
	cmd.Env, cmd.Stderr = l.env, os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	w := &podWatch{changed: notify.New(), ended: make(chan struct{}), ready: map[string]string{}}
	w.stop = func() { cancel(); <-w.ended }
	go func() {
		defer close(w.ended)
		for rows := bufio.NewScanner(out); rows.Scan(); {
			w.note(strings.Fields(rows.Text()))
		}
		_ = cmd.Wait() // it was stopped, or has said why it ended
	}()
	return w, nil
}

// note reads a row: NAME READY STATUS … NODE REVISION.
func (w *podWatch) note(row []string) {
	if len(row) < 5 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.ready, row[0])
	if some, all, _ := strings.Cut(row[1], "/"); some == all && row[2] == "Running" {
		w.ready[row[0]] = row[len(row)-2]
	}
	w.changed.Notify()
}

// await waits until so many ready Pods count.
func (w *podWatch) await(patience time.Duration, counts func(pod) bool, enough func(n int) bool) error {
	late := time.After(patience)
	for {
		n := 0
		w.mu.Lock()
		for name, node := range w.ready {
			if counts(pod{name, node}) {
				n++
			}
		}
		w.mu.Unlock()
		if enough(n) {
			return nil
		}
		select {
		case <-w.changed:
		case <-w.ended:
			return errors.New("the watch of Pods has ended")
		case <-late:
			return fmt.Errorf("%d Pods are ready: %w", n, errLate)
		}
	}
}

// replicas waits until so many Pods of a Deployment are ready.
func (w *podWatch) replicas(deployment string, want int) error {
	return w.await(5*time.Minute, func(p pod) bool { return strings.HasPrefix(p.name, deployment+"-") }, func(n int) bool { return n == want })
}
