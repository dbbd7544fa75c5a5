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

	"github.com/skein-dev/skein/internal/signals/notify"
)

// A podWatch follows "skein get pods -w". Polling would use a core that the measured code needs,
// and would add the latency of a command to the result.
type podWatch struct {
	stop    func()
	changed notify.Signal
	done    chan struct{}

	mu    sync.Mutex
	ready map[string]string // node of each ready Pod, by Pod name
}

// followPods watches Pods through the given node. The caller must call stop.
func (l *lab) followPods(node string) (*podWatch, error) {
	ctx, cancel := context.WithCancel(l.ctx)
	socket := filepath.Join("/run/skein/lab", labName, node, "skein.sock")
	cmd := exec.CommandContext(ctx, filepath.Join(l.b.bin, "skein"), "--socket", socket, "get", "pods", "-w", "-o", "wide", "--no-headers")
	cmd.Env = l.env
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	w := &podWatch{changed: notify.New(), done: make(chan struct{}), ready: map[string]string{}}
	w.stop = func() { cancel(); <-w.done }
	go func() {
		defer close(w.done)
		for rows := bufio.NewScanner(out); rows.Scan(); {
			w.update(strings.Fields(rows.Text()))
		}
		_ = cmd.Wait() // it was stopped, or has printed its error
	}()
	return w, nil
}

// update processes a row: NAME READY STATUS … NODE REVISION.
func (w *podWatch) update(row []string) {
	if len(row) < 5 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.ready, row[0])
	if ready, all, _ := strings.Cut(row[1], "/"); ready == all && row[2] == "Running" {
		w.ready[row[0]] = row[len(row)-2]
	}
	w.changed.Notify()
}

// await counts the ready Pods that match, and waits until enough returns true for the count.
func (w *podWatch) await(timeout time.Duration, match func(pod) bool, enough func(n int) bool) error {
	deadline := time.After(timeout)
	for {
		n := 0
		w.mu.Lock()
		for name, node := range w.ready {
			if match(pod{name, node}) {
				n++
			}
		}
		w.mu.Unlock()
		if enough(n) {
			return nil
		}
		select {
		case <-w.changed:
		case <-w.done:
			return errors.New("the Pod watch exited")
		case <-deadline:
			return fmt.Errorf("%d Pods are ready: %w", n, errTimeout)
		}
	}
}

// replicas waits until want Pods of a Deployment are ready.
func (w *podWatch) replicas(deployment string, want int) error {
	return w.await(5*time.Minute, func(p pod) bool { return strings.HasPrefix(p.name, deployment+"-") }, func(n int) bool { return n == want })
}
